// One try of a transaction, as the function of `Client::transact` sees it.
#pragma once

#include "internal/session.h"

namespace pinion {

namespace internal {
class Tries;
}

// The first read takes the snapshot, and reads see the transaction's own changes. The reference is
// valid until the promise of the transaction's function has ended.
class Transaction {
 public:
  Transaction(const Transaction&) = delete;
  Transaction& operator=(const Transaction&) = delete;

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
    return session->get(std::move(keys)).then([own = std::move(own)](Values values) {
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

  std::shared_ptr<internal::Session> session;
  internal::Changes changes;
};

}  // namespace pinion
