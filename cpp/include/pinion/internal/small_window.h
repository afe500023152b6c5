// A congestion window for small raw writes, which no store refuses for load. Its size follows from
// Little's law: it is the number of writes that the store answers in a sixth of their timeout.
//
// tests/clients/rules.md has the rules, which all clients share.
#pragma once

#include <kj/time.h>

#include <algorithm>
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
  };

  explicit SmallWindow(size_t bound, double size = SIZE_FIRST)
      : sizeMax(static_cast<double>(bound)), size(size) {}

  bool hasRoom() const { return static_cast<double>(open) < size + probes; }

  Ticket start(kj::Duration timeout) {
    target = timeout / TARGET_PART;
    return {++started, ++open, target};
  }

  void end(const Ticket& ticket, kj::Duration took, bool isDone) {
    // A write that a later one has overtaken has waited for something else than the store's queue.
    if (ticket.number <= ended) return;
    if (isDone) {
      latency = took;
      resize(ticket, ticket.number - ended, took);
    } else if (took > ticket.target) {
      // Its answer would have come later, by an unknown time.
      resize(ticket, 1, 2 * took);
    }
    ended = ticket.number;
    uint64_t later = started - ticket.number;
    if (!isDone && later >= open) return;
    open = std::min(open, later);
    probes = 0;
    hasMoved = true;
  }

  // Notes that writes begin to wait. Returns the time until the first tick.
  kj::Duration beginTicks() {
    stillFor = 0 * kj::SECONDS;
    hasMoved = false;
    return period();
  }

  // Lets writes pass stuck ones, and returns the time until the next tick. Ticks are counted, so
  // that a pause of this process is no stall.
  kj::Duration tick() {
    if (hasMoved) return beginTicks();
    stillFor += period();
    if (stillFor < STUCK_AFTER) {
      probes++;
      return period();
    }
    open = 0;
    probes = 0;
    if (stillFor >= target) return beginTicks();
    // No write is late yet, so a long queue of stuck ones may pass quickly.
    size = std::min(2 * size, sizeMax);
    return period();
  }

 private:
  // Many clients send so many writes each before the first answer tells them of an overload.
  static constexpr double SIZE_FIRST = 16;
  // In a smaller window, writes share few packets and syncs.
  static constexpr double SIZE_EFFICIENT = 24;
  // A write should take one part in so many of its timeout.
  static constexpr int64_t TARGET_PART = 6;
  // The bounds of the time without an end after which a probe is sent. After the longer one, the
  // writes in flight no longer count.
  static constexpr kj::Duration PROBE_AFTER_MIN = 30 * kj::MILLISECONDS;
  static constexpr kj::Duration STUCK_AFTER = 500 * kj::MILLISECONDS;

  kj::Duration period() const { return std::clamp(2 * latency, PROBE_AFTER_MIN, STUCK_AFTER); }

  // Moves half of the way to the fitting size in a window's worth of answers.
  void resize(const Ticket& ticket, uint64_t answers, kj::Duration took) {
    auto wasOpen = static_cast<double>(ticket.open);
    int64_t targetNs = ticket.target / kj::NANOSECONDS;
    int64_t tookNs = std::max<int64_t>(took / kj::NANOSECONDS, 1);
    double fitting = wasOpen * static_cast<double>(targetNs) / static_cast<double>(tookNs);
    auto share = [&] { return std::min(static_cast<double>(answers) / size, 1.0) / 2; };
    if (took > ticket.target) {
      double least = took > ticket.target * 5 / 4 ? 1 : std::min(size, SIZE_EFFICIENT);
      size = std::min(size, wasOpen);
      size = std::max(size - std::max(size - fitting, 0.0) * share(), least);
    } else if (2 * wasOpen >= size && fitting > size) {
      size = std::min(size + std::min(fitting - size, size) * share(), sizeMax);
    }
  }

  double sizeMax;
  double size;
  int probes = 0;
  // The newest writes, which count.
  uint64_t open = 0;
  // The numbers of the newest writes that have started and ended.
  uint64_t started = 0;
  uint64_t ended = 0;
  // The latest latency, and the target of the latest write.
  kj::Duration latency = 0 * kj::SECONDS;
  kj::Duration target = 0 * kj::SECONDS;
  // For how long no write has ended, and whether one has since the last tick.
  kj::Duration stillFor = 0 * kj::SECONDS;
  bool hasMoved = false;
};

}  // namespace pinion::internal
