// A client's half of load shedding: the pause that an overloaded store asks for.
//
// During a pause the client has no more transactions open than it had at the refusal, and the place
// of each refused one stays empty. So admitted work still makes room for new work, and the store
// stays busy without refusing more.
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

  Pause(std::shared_ptr<Connection> store, const Failure& refusal, size_t openCount)
      : store(kj::mv(store)),
        refusal(refusal.error),
        length(refusal.askedPause),
        endTime(now() + length),
        bound(openCount) {}

  const Error& error() const { return refusal; }
  kj::TimePoint end() const { return endTime; }

  void lowerBound() { bound -= bound > 0 ? 1 : 0; }

  bool holds(const Work& work, size_t openCount) const {
    return !work.isRetry && openCount >= bound;
  }

  // A move to another store ends it. `current` is null while the client connects.
  bool isOver(kj::TimePoint time, const std::shared_ptr<Connection>& current) const {
    return time >= endTime || (current && !current->hasStoreOf(*store));
  }

  // Returns whether a transaction that was held has enough time left. All that have gathered in a
  // pause would otherwise be sent at its end, and be refused.
  bool releases(const Deadline& deadline, kj::TimePoint time) const {
    return deadline.end() - time >= length;
  }

 private:
  // A retry may have less time than the short pause of a store that finds no leader.
  static constexpr kj::Duration RETRY_PAUSE_MIN = 150 * kj::MILLISECONDS;

  std::shared_ptr<Connection> store;
  Error refusal;
  kj::Duration length;
  kj::TimePoint endTime;
  size_t bound;
};

}  // namespace pinion::internal
