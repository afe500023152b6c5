// The timestamp of a snapshot, and the hold that keeps it readable beyond the retention.
#pragma once

#include "../versions.h"
#include "dispatcher.h"

#include <random>

namespace pinion::internal {

// Where the reads of a snapshot go. A timestamp of 0 is that of now, in any cluster.
struct ReadPoint {
  Timestamp readTs = 0;
  uint64_t generation = 0;
};

// The event loop renews it until it is released or destroyed, or its snapshot is too old.
class Hold {
 public:
  Hold(std::shared_ptr<Dispatcher> dispatcher, ReadPoint point)
      : dispatcher(kj::mv(dispatcher)), held{point, RETRY_AFTER} {}
  Hold(const Hold&) = delete;
  Hold& operator=(const Hold&) = delete;
  ~Hold() { dispatcher->detach(release(Deadline(CALL_TIME))); }

  ReadPoint point() const { return held.point; }

  // The hold must outlive the promise.
  kj::Promise<void> take(Deadline deadline) {
    return send(deadline, false).then([this](Held taken) {
      held = taken;
      renewing = renewAfter(held.renewAfter).eagerlyEvaluate(nullptr);
    });
  }

  kj::Promise<void> release(Deadline deadline) {
    if (!renewing) return kj::READY_NOW;
    renewing.reset();
    return send(deadline, true).ignoreResult();
  }

 private:
  // The pause after a renewal that has failed.
  static constexpr kj::Duration RETRY_AFTER = 500 * kj::MILLISECONDS;
  // The time for a call in the background. A hold lasts longer than this without a renewal.
  static constexpr kj::Duration CALL_TIME = 10 * kj::SECONDS;
  // A store that is cut off from the others uses all the time that it gets.
  static constexpr kj::Duration TRY_MAX = 3 * kj::SECONDS;

  struct Held {
    ReadPoint point;
    kj::Duration renewAfter;
  };

  static uint64_t randomId() {
    std::random_device random;
    return std::uniform_int_distribution<uint64_t>()(random);
  }

  kj::Promise<void> renewAfter(kj::Duration pause) {
    auto due = dispatcher->sleepUntil(now() + std::max(pause, RETRY_AFTER));
    auto renewed = due.then([this] { return send(Deadline(CALL_TIME), false); });
    return renewed.then([this](Held again) { return renewAfter(again.renewAfter); },
                        [this](kj::Exception&& exception) -> kj::Promise<void> {
                          auto error = errorOf(exception);
                          if (error && error->code == "tooOld") return kj::READY_NOW;
                          // A hold that has ended can be taken again while its snapshot is kept.
                          return renewAfter(RETRY_AFTER);
                        });
  }

  // The promise does not refer to the hold.
  kj::Promise<Held> send(Deadline deadline, bool releases) {
    auto asked = std::make_shared<ReadPoint>(held.point);
    auto write = [id = id, point = held.point, releases, asked](Connection& to, const Plan& plan) {
      checkGeneration(point.generation, to, ErrorKind::FAILED);
      asked->generation = to.generation();
      auto request = to.txn().holdRequest(plan.sizeHint());
      request.initHeader().setTimeoutMs(plan.timeoutMs());
      request.setId(id);
      request.setReadTs(point.readTs);
      request.setRelease(releases);
      return request.send().dropPipeline();
    };
    auto read = [asked](pinion_txn::HoldAnswer::Reader answer) {
      expect(answer.isHeld());
      asked->readTs = answer.getHeld().getReadTs();
      return Held{*asked, answer.getHeld().getRenewAfterMs() * kj::MILLISECONDS};
    };
    Plan plan{TrafficClass::READS, Effect::READ, deadline, 0, TRY_MAX};
    return dispatcher->call<Held>(kj::mv(plan), write, read);
  }

  std::shared_ptr<Dispatcher> dispatcher;
  uint64_t id = randomId();
  Held held;
  std::optional<kj::Promise<void>> renewing;
};

}  // namespace pinion::internal
