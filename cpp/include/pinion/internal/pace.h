// When more calls arrive than the store can serve, the first in the queue has little time left. It
// gives way to newer calls, or all would end just after their deadlines.
#pragma once

#include <kj/time.h>

#include <algorithm>
#include <cstddef>
#include <optional>

namespace pinion::internal {

// Measures how long requests stay in flight while calls wait. That is the time of a lap, in which
// as many requests start as there are in flight.
class Pace {
 public:
  // In a burst the newest call has no more time than the first, so none gives way.
  bool givesWay(kj::Duration left, kj::Duration newestLeft) const {
    return left < std::min(took * LAPS_NEEDED, newestLeft / 2);
  }

  // Notes a request that has started beside so many others.
  void count(kj::TimePoint time, size_t inFlight) {
    kj::TimePoint start = lapStart.value_or(time);
    lapStart = start;
    slots = std::max(slots, inFlight);
    if (++passed < slots || time == start) return;
    kj::Duration lap = time - start;
    took = std::max(std::min(lap, longestLap), faded(took, lap));
    longestLap = std::max(lap, faded(longestLap, lap));
    lapStart = time;
    passed = 0;
    slots = inFlight;
  }

 private:
  // A slow lap fades in about this time. Under a quota most laps are quick, but few calls are.
  static constexpr kj::Duration MEMORY = 1 * kj::SECONDS;
  // A call needs the time of so many laps, because those of a busy store vary widely.
  static constexpr int LAPS_NEEDED = 4;

  static kj::Duration faded(kj::Duration lap, kj::Duration after) {
    kj::Duration left = MEMORY - std::min(after, MEMORY);
    return lap * (left / kj::MICROSECONDS) / (MEMORY / kj::MICROSECONDS);
  }

  size_t passed = 0;
  // The most requests in flight in this lap. Just after a batch of answers there are fewer.
  size_t slots = 0;
  std::optional<kj::TimePoint> lapStart;
  kj::Duration longestLap = 0 * kj::SECONDS;
  // The second longest recent lap. After one slow lap, the queue may move quickly again.
  kj::Duration took = 0 * kj::SECONDS;
};

}  // namespace pinion::internal
