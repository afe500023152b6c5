// Raw gets, alone and combined.
//
// The gets of one iteration of the event loop go as one `Raw.batch`, which saves the library's work
// for all but one. A get that the batch does not answer with a value or `notFound` is sent again
// alone. So each get ends with its own error, and a key that is too large or forbidden harms no
// other.
#pragma once

#include "call.h"

namespace pinion::internal {

inline constexpr size_t BATCH_KEYS_MAX = 256;
inline constexpr size_t BATCH_BYTES_MAX = size_t{64} << 10;
// A batch waits for its slowest region, so the store gets only this much time for it.
inline constexpr kj::Duration BATCH_WAIT_MAX = 100 * kj::MILLISECONDS;
// What an operation adds to a batch beside its key.
inline constexpr size_t OPERATION_BYTES = 40;

class Get : public CallFor<Value> {
 public:
  Get(kj::PromiseFulfiller<Value>& fulfiller, Deadline deadline, Bytes key)
      : CallFor(fulfiller,
                {TrafficClass::GETS, Effect::READ, deadline, key.size() + OPERATION_BYTES}),
        key(std::move(key)) {}

  // Sends all gets of the flight, of which this one has the earliest deadline.
  kj::Promise<void> send(Flight& flight) override {
    if (flight.calls.size() > 1) return sendBatch(flight);
    auto request = flight.connection->raw().getRequest(plan.sizeHint());
    request.setKey(toData(key.view()));
    request.setTimeoutMs(plan.timeoutMs());
    return await(flight, request.send().dropPipeline(), toValue<GetAnswer::Reader>);
  }

 private:
  kj::Promise<void> sendBatch(Flight& flight) {
    capnp::MessageSize size{flight.bytes / sizeof(capnp::word) + 16, 0};
    auto request = flight.connection->raw().batchRequest(size);
    request.setTimeoutMs(plan.deadline.timeoutMs(BATCH_WAIT_MAX));
    auto operations = request.initOperations(flight.calls.size());
    for (size_t index = 0; index < flight.calls.size(); index++) {
      operations[index].setKey(toData(at(flight, index)->key.view()));
      operations[index].setGet();
    }
    return request.send().then([&flight](auto answer) { deliver(flight, answer); });
  }

  static void deliver(Flight& flight, BatchAnswer::Reader answer) {
    if (answer.isError()) {
      Failure failure = failureOf(answer.getError(), Effect::READ);
      for (size_t index = 0; index < flight.calls.size(); index++) {
        flight.refusals.emplace_back(index, failure);
      }
      return;
    }
    expect(answer.isResults());
    auto results = answer.getResults();
    expect(results.size() == flight.calls.size());
    for (size_t index = 0; index < results.size(); index++) {
      auto result = results[index];
      if (result.isError()) {
        flight.refusals.emplace_back(index, failureOf(result.getError(), Effect::READ));
      } else if (Get* get = at(flight, index)) {
        get->fulfill(toValue(result));
      }
    }
  }

  // Only gets share a flight.
  static Get* at(const Flight& flight, size_t index) {
    return static_cast<Get*>(flight.calls[index]);
  }

  Bytes key;
};

}  // namespace pinion::internal
