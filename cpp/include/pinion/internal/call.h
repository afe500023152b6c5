// A call, from its start to its result, and a request in flight.
//
// A call lives inside the promise that its caller holds. It is in exactly one schedule until it
// ends, and it is encoded only when it is sent. Dropping the promise removes the call from its
// schedule and from its request, so a late answer reaches nobody.
#pragma once

#include "../types.h"
#include "connection.h"
#include "deadline.h"
#include "key_pauses.h"
#include "retry.h"
#include "small_window.h"
#include "write_window.h"

#include <map>
#include <type_traits>

namespace pinion::internal {

class Call;

// Calls by the time at which the dispatcher must look at them.
using Schedule = std::multimap<kj::TimePoint, Call*>;

// Far enough from the limits of the clock's arithmetic.
inline constexpr kj::Duration TIMEOUT_MAX = 3650 * kj::DAYS;

// The longest time for which a watch's poll asks the store to wait.
inline constexpr uint32_t WAIT_MS_MAX = 1000;

// What the calls of a transaction at one store share with its permit.
struct Work {
  // A pause holds back only the first try.
  bool isRetry;
  // A store that refuses the transaction for overload asks for at least this pause.
  kj::Duration pauseMin = TIMEOUT_MAX;
  bool isRefused = false;
  KeyPauses::Place lockedKey{};
  size_t callsInFlight = 0;
};

// What the dispatcher knows of a call.
struct Plan {
  TrafficClass traffic;
  Effect effect;
  Deadline deadline;
  // The size of the request's keys and values.
  size_t bytes;
  // The time that the store gets for one try.
  kj::Duration tryMax = TIMEOUT_MAX;
  // A call of a transaction has this connection or none, and is never repeated.
  std::shared_ptr<Connection> pinned{};
  // Only a transaction and its calls have this.
  std::shared_ptr<Work> work{};

  uint32_t timeoutMs() const { return deadline.timeoutMs(tryMax); }

  // Without a hint, the library allocates and clears 8 KiB for each request.
  capnp::MessageSize sizeHint() const { return {bytes / sizeof(capnp::word) + 24, 0}; }
};

// A request that the store has not answered. It counts as load even if its callers have gone.
struct Flight {
  std::shared_ptr<Connection> connection;
  TrafficClass traffic;
  Effect effect;
  size_t bytes;
  kj::TimePoint sentAt;
  kj::TimePoint deadline;
  std::shared_ptr<Work> work{};
  // One call, or the gets of a batch. A call that has ended is null.
  std::vector<Call*> calls{};
  // The errors in the answer, each with the index of its call.
  std::vector<std::pair<size_t, Failure>> refusals{};
  // Its traffic class has stalled, and later calls have got another connection.
  bool isAside = false;
  // Only a large write has one.
  WriteWindow::Departure departure{};
  // Only a small write has one.
  SmallWindow::Ticket ticket{};

  // A store reads nothing of a connection while a large message waits there for memory.
  // docs/limits.md has the times, in "Large writes".
  bool mayWaitForMemory(kj::TimePoint time) const {
    // Half of the longest life of a transaction, and the time for the refusal's way to the client.
    constexpr kj::Duration WAIT_MAX = 5 * kj::MINUTES;
    constexpr kj::Duration REFUSAL_GRACE = 250 * kj::MILLISECONDS;
    if (bytes + ENVELOPE_BYTES <= WriteWindow::LARGE_BYTES_MIN) return false;
    int64_t part = traffic == TrafficClass::TRANSACTION_CALLS ? 2 : 3;
    return time < sentAt + std::min((deadline - sentAt) / part, WAIT_MAX) + REFUSAL_GRACE;
  }
};

class Call {
 public:
  explicit Call(Plan plan) : plan(std::move(plan)) {}
  Call(const Call&) = delete;
  Call& operator=(const Call&) = delete;
  virtual ~Call() noexcept(false) { leave(); }

  // Sends the request. The promise ends the call, or adds to the flight's refusals, or fails.
  virtual kj::Promise<void> send(Flight& flight) = 0;

  void reject(const Error& error) {
    leave();
    rejectPromise(toException(error));
  }

  // Takes the call out of its flight, if it has one.
  void moveTo(Schedule& target, kj::TimePoint time) {
    leaveFlight();
    if (schedule == nullptr) {
      entry = target.emplace_hint(target.end(), time, this);
    } else {
      auto node = schedule->extract(entry);
      node.key() = time;
      entry = target.insert(target.end(), std::move(node));
    }
    schedule = &target;
  }

  void board(Flight& target) {
    flight = &target;
    index = target.calls.size();
    target.calls.push_back(this);
  }

  // Needs a call that is in flight.
  Connection& connection() const { return *flight->connection; }

  void leave() {
    leaveFlight();
    if (schedule != nullptr) std::exchange(schedule, nullptr)->erase(entry);
  }

  Plan plan;

 private:
  virtual void rejectPromise(kj::Exception&& exception) = 0;

  void leaveFlight() {
    if (flight != nullptr) std::exchange(flight, nullptr)->calls[index] = nullptr;
  }

  Schedule* schedule = nullptr;
  Schedule::iterator entry;
  Flight* flight = nullptr;
  size_t index = 0;
};

template <typename Result>
class CallFor : public Call {
 public:
  CallFor(kj::PromiseFulfiller<Result>& fulfiller, Plan plan)
      : Call(std::move(plan)), fulfiller(fulfiller) {}

  template <typename... Given>
  void fulfill(Given&&... result) {
    leave();
    fulfiller.fulfill(std::forward<Given>(result)...);
  }

 protected:
  // Ends this call with what `read` makes of the answer, unless that is an error.
  template <typename Answer, typename Read>
  kj::Promise<void> await(Flight& flight, kj::Promise<Answer> sent, Read read) {
    return sent.then([this, &flight, read = std::move(read)](Answer answer) {
      if (answer.isError()) {
        flight.refusals.emplace_back(0, failureIn(answer, flight.effect));
      } else if (flight.calls.front() != nullptr) {
        if constexpr (std::is_void_v<Result>) {
          read(answer);
          fulfill();
        } else {
          fulfill(read(answer));
        }
      }
    });
  }

 private:
  void rejectPromise(kj::Exception&& exception) override { fulfiller.reject(kj::mv(exception)); }

  kj::PromiseFulfiller<Result>& fulfiller;
};

inline capnp::Data::Reader toData(std::string_view bytes) {
  return kj::arrayPtr(bytes.data(), bytes.size()).asBytes();
}

inline std::string toString(capnp::Data::Reader data) {
  return {data.asChars().begin(), data.size()};
}

// An answer that the schemas do not explain counts as an internal error of the store.
inline void expect(bool isKnown) { KJ_REQUIRE(isKnown, "the store's answer is malformed"); }

// Reads a union with the members `value` and `notFound`.
template <typename Found>
Value toValue(const Found& found) {
  if (found.isValue()) return toString(found.getValue());
  expect(found.isNotFound());
  return std::nullopt;
}

}  // namespace pinion::internal
