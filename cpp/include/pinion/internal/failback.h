// When a client looks for a store that it prefers to its present one.
#pragma once

#include "deadline.h"

#include <utility>

namespace pinion::internal {

class Failback {
 public:
  bool isDue(kj::TimePoint time) const { return time >= next; }

  void noteLook(kj::TimePoint time) {
    resetIfStable(time);
    next = time + about(period);
  }

  void noteReturn(kj::TimePoint time) { returnedAt = time; }

  // A store that fails again soon after a return is tried less often.
  void noteFailover(kj::TimePoint time) {
    bool isRepeated = failedAt && time - *failedAt < period;
    failedAt = time;
    resetIfStable(time);
    if (std::exchange(returnedAt, std::nullopt)) {
      period = std::min(2 * period, PERIOD_MAX);
    } else if (isRepeated) {
      // A series of failovers must not put the next look off without end.
      return;
    }
    noteLook(time);
  }

 private:
  static constexpr kj::Duration PERIOD_MIN = 5 * kj::SECONDS;
  static constexpr kj::Duration PERIOD_MAX = 60 * kj::SECONDS;

  void resetIfStable(kj::TimePoint time) {
    if (!returnedAt || time - *returnedAt < PERIOD_MAX) return;
    returnedAt.reset();
    period = PERIOD_MIN;
  }

  kj::Duration period = PERIOD_MIN;
  kj::TimePoint next = now() + about(period);
  std::optional<kj::TimePoint> returnedAt;
  std::optional<kj::TimePoint> failedAt;
};

}  // namespace pinion::internal
