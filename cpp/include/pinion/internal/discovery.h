// Learns of each change of the cluster's stores, also while the client is idle. One call always
// waits on the current connection for a change of the list (long polling).
#pragma once

#include "failover.h"

namespace pinion::internal {

class Discovery {
 public:
  Discovery(Stores& stores, const Options& options) : stores(stores), isOn(options.discover) {}

  // When `ask` or an attempt to connect is due. Nothing while a call waits.
  std::optional<kj::TimePoint> dueAt() const {
    if (!isOn || isAsking) return std::nullopt;
    return next;
  }

  // Waits for a change. The result is the connection if its store has failed to answer, or is cut
  // off, and else null. Needs a current connection.
  kj::Promise<Opened> ask() {
    Opened used = stores.current();
    if (asked.lock() != used) {
      asked = used;
      askedSince = now();
      version = 0;
    }
    isAsking = true;
    return stores.awaitStores(version, WAIT).then(
        [this](uint64_t answered) {
          isAsking = false;
          version = answered;
          if (now() - askedSince >= WAIT) pause = PAUSE_MIN;
          next = now() + about(PAUSE_MIN);
          return Opened();
        },
        [this, used](kj::Exception&& exception) {
          isAsking = false;
          if (!isDenial(exception)) {
            putOff();
            return used;
          }
          next = now() + about(POLL_PERIOD);
          return Opened();
        });
  }

  // The pause doubles, up to the wait, while no store serves for long.
  void putOff() {
    next = now() + about(pause);
    pause = std::min(2 * pause, WAIT);
  }

  // A new connection is asked at once.
  void noteConnected() { next = now(); }

 private:
  // How long a store holds the call. A store that falls silent is noticed after this time.
  static constexpr kj::Duration WAIT = 5 * kj::SECONDS;
  static constexpr kj::Duration PAUSE_MIN = 50 * kj::MILLISECONDS;
  // How often a store is asked that denies the call.
  static constexpr kj::Duration POLL_PERIOD = 20 * kj::SECONDS;

  Stores& stores;
  bool isOn;
  bool isAsking = false;
  // A version holds for one connection.
  std::weak_ptr<Connection> asked;
  kj::TimePoint askedSince = now();
  uint64_t version = 0;
  kj::Duration pause = PAUSE_MIN;
  kj::TimePoint next = now();
};

}  // namespace pinion::internal
