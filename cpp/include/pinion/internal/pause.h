// A client's half of load shedding: the pause that an overloaded store asks for.
//
// During a pause the client has no more transactions open than it had at the refusal, and the place
// of each refused one stays empty. So admitted work still makes room for new work, and the store
// stays busy without refusing more. After the pause the bound doubles step by step, or the client
// would flood the store until the next refusal.
#pragma once

#include "call.h"

namespace pinion::internal {

class Pause {
 public:
  // The code of the refusal. A transaction that fails with it is not tried again.
  static constexpr const char* SERVER_BUSY = "serverBusy";

  // Notes the time that the store gives a transaction.
  static void noteTimeout(Work& work, kj::Duration timeout) {
    work.pauseMin = work.isRetry ? std::max(timeout, RETRY_PAUSE_MIN) : timeout;
  }

  // A transaction that is held back fails at this time. If it were sent later, it would only be
  // refused.
  static kj::TimePoint heldUntil(const Deadline& deadline) {
    return deadline.end() - deadline.timeout() + deadline.timeout() / HELD_PART;
  }

  // `openCount` includes the refused transaction.
  Pause(std::shared_ptr<Connection> store, const Failure& refusal, size_t openCount,
        const std::optional<Pause>& earlier, kj::TimePoint time)
      : store(kj::mv(store)),
        refusal(refusal.error),
        length(refusal.askedPause),
        endTime(time + length),
        bound(std::min(openCount, earlier ? earlier->boundAt(time) : SIZE_MAX)) {
    lowerBound(time);
  }

  const Error& error() const { return refusal; }

  // This does nothing after the pause.
  void lowerBound(kj::TimePoint time) { bound -= bound > 0 && time < endTime ? 1 : 0; }

  size_t boundAt(kj::TimePoint time) const {
    if (time < endTime) return bound;
    return stepAt(time) < STEPS ? (bound + 1) << stepAt(time) : SIZE_MAX;
  }

  kj::TimePoint risesAt(kj::TimePoint time) const {
    return time < endTime ? endTime : endTime + length / STEPS * (stepAt(time) + 1);
  }

  // A move to another store ends the bound. `current` is null while the client connects.
  bool isOver(kj::TimePoint time, const std::shared_ptr<Connection>& current) const {
    return boundAt(time) == SIZE_MAX || (current && !current->hasStoreOf(*store));
  }

 private:
  // A retry may have less time than the short pause of a store that finds no leader.
  static constexpr kj::Duration RETRY_PAUSE_MIN = 150 * kj::MILLISECONDS;
  // After a pause, its bound rises in so many steps within the pause's length, and then ends.
  static constexpr int64_t STEPS = 8;
  // A transaction may be held back for one part in so many of its timeout.
  static constexpr int64_t HELD_PART = 4;

  // Returns how often the bound has doubled, at a time after the pause.
  int64_t stepAt(kj::TimePoint time) const { return (time - endTime) / (length / STEPS); }

  std::shared_ptr<Connection> store;
  Error refusal;
  kj::Duration length;
  kj::TimePoint endTime;
  size_t bound;
};

}  // namespace pinion::internal
