// A congestion window for small raw writes, which no store refuses for load. Its size follows from
// Little's law: it is the number of writes that the store answers in a sixth of their timeout.
//
// tests/clients/rules.md has the rules, which all clients share.
#pragma once

#include <kj/time.h>

#include <algorithm>
#include <cmath>
#include <cstddef>
#include <cstdint>

namespace pinion::internal {

class SmallWindow {
 public:
  // What the window knew when a write started.
  struct Ticket {
    uint64_t number = 0;
    // The writes that counted then, with this one.
    uint64_t open = 0;
    kj::Duration target = 0 * kj::SECONDS;
    kj::TimePoint time = kj::origin<kj::TimePoint>();
  };

  explicit SmallWindow(size_t bound, double size = SIZE_FIRST)
      : sizeMax(static_cast<double>(bound)), size(size) {}

  bool hasRoom() const { return static_cast<double>(open) < size + extra; }

  Ticket start(kj::TimePoint time, kj::Duration timeout) {
    target = timeout / TARGET_PART;
    if (++open == 1) {
      heardAt = time;
    } else if (time - heardAt > fastest + target / SILENCE_PART) {
      extra = std::min(extra, static_cast<double>(open) - std::ceil(size));
    }
    return {++started, open, target, time};
  }

  void end(const Ticket& ticket, kj::Duration took, bool isDone) {
    // A write that a later one has overtaken has waited for something else than the store's queue.
    if (ticket.number <= ended) return;
    if (isDone) {
      latency = took;
      heardAt = ticket.time + took;
      if (fastest == 0 * kj::SECONDS || took < fastest) fastest = took;
      resize(ticket, ticket.number - ended, took);
    } else if (took > ticket.target) {
      // Its answer would have come later, by an unknown time.
      resize(ticket, 1, 2 * took);
    }
    ended = ticket.number;
    uint64_t later = started - ticket.number;
    if (!isDone && later >= open) return;
    open = std::min(open, later);
    extra = 0;
    hasMoved = true;
  }

  // Notes that writes begin to wait. Returns the time until the first tick.
  kj::Duration beginTicks() {
    ticks = 0;
    hasMoved = false;
    return period();
  }

  // Lets writes pass stuck ones, and returns the time until the next tick. Ticks are counted, so
  // that a pause of this process is no stall.
  kj::Duration tick() {
    if (hasMoved) return beginTicks();
    kj::Duration still = ++ticks * period();
    if (still < STUCK_AFTER) {
      // The time between probes doubles.
      if ((ticks & (ticks - 1)) == 0) extra++;
      return period();
    }
    double fitting = static_cast<double>(open) * nanos(target) / nanos(2 * still);
    open = 0;
    extra = 0;
    if (still >= target) {
      // The stuck writes may still be in the store's queue, so few replace them.
      size = std::max(std::min(size, fitting), 1.0);
      return beginTicks();
    }
    // No write is late yet, so a long queue of stuck ones may pass quickly.
    size = std::min(2 * size, sizeMax);
    return period();
  }

 private:
  // Many clients send so many writes each before the first answer tells them of an overload.
  static constexpr double SIZE_FIRST = 16;
  // In a smaller window, writes share few packets and syncs. So it lets them take so many times
  // their target.
  static constexpr double SIZE_EFFICIENT = 24;
  static constexpr double PATIENT_TARGETS = 2.5;
  // A write should take one part in so many of its timeout.
  static constexpr int64_t TARGET_PART = 6;
  // No further write starts after a silence of the least latency and one part in so many of the
  // target. The waiters then leave together, which costs an overloaded store far less.
  static constexpr int64_t SILENCE_PART = 4;
  // The bounds of the time without an end after which a probe is sent. After the longer one, the
  // writes in flight no longer count.
  static constexpr kj::Duration PROBE_AFTER_MIN = 30 * kj::MILLISECONDS;
  static constexpr kj::Duration STUCK_AFTER = 500 * kj::MILLISECONDS;

  static double nanos(kj::Duration time) {
    int64_t count = time / kj::NANOSECONDS;
    return static_cast<double>(std::max<int64_t>(count, 1));
  }

  kj::Duration period() const { return std::clamp(2 * latency, PROBE_AFTER_MIN, STUCK_AFTER); }

  // Moves half of the way to the fitting size in a window's worth of answers.
  void resize(const Ticket& ticket, uint64_t answers, kj::Duration took) {
    auto wasOpen = static_cast<double>(ticket.open);
    double patientNs = PATIENT_TARGETS * nanos(ticket.target);
    double targetNs = wasOpen <= SIZE_EFFICIENT ? patientNs : nanos(ticket.target);
    double fitting = wasOpen * targetNs / nanos(took);
    auto share = [&] { return std::min(static_cast<double>(answers) / size, 1.0) / 2; };
    if (nanos(took) > targetNs) {
      double least = nanos(took) > patientNs ? 1 : std::min(size, SIZE_EFFICIENT);
      size = std::min(size, wasOpen);
      size = std::max(size - std::max(size - fitting, 0.0) * share(), least);
    } else if (2 * wasOpen >= size && fitting > size) {
      size = std::min(size + std::min(fitting - size, size) * share(), sizeMax);
    }
  }

  double sizeMax;
  double size;
  // The slots beyond the size. A silence lowers them, and probes raise them.
  double extra = 0;
  // The newest writes, which count.
  uint64_t open = 0;
  // The numbers of the newest writes that have started and ended.
  uint64_t started = 0;
  uint64_t ended = 0;
  // The latest latency and the least one, and the target of the latest write.
  kj::Duration latency = 0 * kj::SECONDS;
  kj::Duration fastest = 0 * kj::SECONDS;
  kj::Duration target = 0 * kj::SECONDS;
  // When the latest answer came, or a write started while none was open.
  kj::TimePoint heardAt = kj::origin<kj::TimePoint>();
  // For how many ticks no write has ended, and whether one has since the last tick.
  int64_t ticks = 0;
  bool hasMoved = false;
};

}  // namespace pinion::internal
