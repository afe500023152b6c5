// When more calls arrive than the store can serve, the first in line has little time left. It gives
// way to newer calls, or all would end just after their deadlines.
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
    return left < std::min(took * 3 / 2, newestLeft / 2);
  }

  // Notes a request that has started beside so many others.
  void count(kj::TimePoint time, size_t places) {
    kj::TimePoint start = lapStart.value_or(time);
    lapStart = start;
    if (++passed < places || time == start) return;
    took = std::min(time - start, lastLap);
    lastLap = time - start;
    lapStart = time;
    passed = 0;
  }

 private:
  size_t passed = 0;
  std::optional<kj::TimePoint> lapStart;
  kj::Duration lastLap = 0 * kj::SECONDS;
  // The shorter of the last two laps. After one slow lap, the line may move quickly again.
  kj::Duration took = 0 * kj::SECONDS;
};

}  // namespace pinion::internal
