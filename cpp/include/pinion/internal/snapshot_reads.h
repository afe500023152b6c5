// The gets of transactional keys that need no transaction.
#pragma once

#include "hold.h"
#include "session.h"

namespace pinion::internal {

// `read(answer, generation)` makes the result.
template <typename Result, typename Read>
kj::Promise<Result> getAt(Dispatcher& dispatcher, Deadline deadline, ReadPoint point, Keys keys,
                          Read read) {
  Plan plan{TrafficClass::READS, Effect::READ, deadline, bytesOf(keys)};
  auto asked = std::make_shared<uint64_t>();
  auto send = [point, keys = kj::mv(keys), asked](Connection& to, const Plan& plan) {
    checkGeneration(point.generation, to, ErrorKind::FAILED);
    *asked = to.generation();
    auto request = to.txn().getRequest(plan.sizeHint());
    request.initHeader().setTimeoutMs(plan.timeoutMs());
    request.setReadTs(point.readTs);
    setKeys(request.initKeys(keys.size()), keys);
    return request.send().dropPipeline();
  };
  auto finish = [asked, read](pinion_txn::GetAnswer::Reader answer) {
    return read(answer, *asked);
  };
  return dispatcher.call<Result>(kj::mv(plan), kj::mv(send), finish);
}

template <typename Item>
kj::Promise<std::vector<Item>> readSnapshot(Dispatcher& dispatcher, Deadline deadline, Keys keys,
                                            ReadPoint point = {}) {
  auto read = [count = keys.size()](pinion_txn::GetAnswer::Reader answer, uint64_t /*generation*/) {
    return toItems<Item>(answer, count);
  };
  return getAt<std::vector<Item>>(dispatcher, deadline, point, kj::mv(keys), read);
}

// A get without keys takes a snapshot.
inline kj::Promise<ReadPoint> takeSnapshot(Dispatcher& dispatcher, Deadline deadline,
                                           ReadPoint point) {
  auto read = [](pinion_txn::GetAnswer::Reader answer, uint64_t generation) {
    expect(answer.isResults());
    return ReadPoint{answer.getReadTs(), generation};
  };
  return getAt<ReadPoint>(dispatcher, deadline, point, {}, read);
}

}  // namespace pinion::internal
