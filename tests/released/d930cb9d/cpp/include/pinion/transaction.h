// One try of a transaction, as the function of `Client::transact` sees it.
#pragma once

#include "internal/session.h"

namespace pinion {

namespace internal {
class Tries;

// The state of one try's reads, whose promises may outlive the try.
struct Reads {
  size_t pending = 0;
  // The first error that the function was given.
  std::optional<kj::Exception> failure;
  bool hasTryEnded = false;
};
}  // namespace internal

// The first read takes the snapshot, and reads see the transaction's own changes. The reference is
// valid until the promise of the transaction's function has ended. A try does not commit if a read
// has failed, or is still pending then.
class Transaction {
 public:
  Transaction(const Transaction&) = delete;
  Transaction& operator=(const Transaction&) = delete;
  ~Transaction() { reads->hasTryEnded = true; }

  kj::Promise<Value> get(const std::string& key) {
    return getMany({key}).then([](Values values) { return std::move(values.front()); });
  }

  // Reads up to 256 keys in one round trip, and returns their values in the same order.
  kj::Promise<Values> getMany(std::vector<std::string> keys) {
    std::vector<std::pair<size_t, std::optional<Bytes>>> own;
    for (size_t index = 0; index < keys.size(); index++) {
      auto change = changes.find(keys[index]);
      if (change != changes.end()) own.emplace_back(index, change->second);
    }
    return track(session->get(std::move(keys))).then([own = std::move(own)](Values values) {
      for (const auto& [index, value] : own) {
        values[index] = value ? Value(value->view()) : std::nullopt;
      }
      return values;
    });
  }

  // The client keeps changes until the commit.
  void put(std::string key, Bytes value) { changes[std::move(key)] = std::move(value); }
  void remove(std::string key) { changes[std::move(key)].reset(); }

 private:
  friend class internal::Tries;

  explicit Transaction(std::shared_ptr<internal::Session> session) : session(std::move(session)) {}

  // KJ runs these steps together with the caller's next one, which may use this transaction.
  kj::Promise<Values> track(kj::Promise<Values> read) {
    reads->pending++;
    auto checked = read.then(
        [reads = reads](Values values) {
          if (reads->hasTryEnded) internal::fail(ErrorKind::CLOSED, "the transaction has ended");
          return values;
        },
        [reads = reads](kj::Exception&& exception) -> Values {
          if (!reads->failure) reads->failure.emplace(exception);
          kj::throwFatalException(kj::mv(exception));
        });
    return checked.attach(kj::defer([reads = reads] { reads->pending--; }));
  }

  std::shared_ptr<internal::Reads> reads = std::make_shared<internal::Reads>();
  std::shared_ptr<internal::Session> session;
  internal::Changes changes;
};

}  // namespace pinion
