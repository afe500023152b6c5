// The order in which a client tries endpoints: the learned stores by rank, and then the given
// addresses.
#pragma once

#include "connection.h"
#include "endpoints.h"

#include <deque>

namespace pinion::internal {

// The endpoints of an address that have a rank in `[rankMin, rankEnd)`, or one such endpoint.
struct Candidate {
  Address address;
  uint64_t rankMin = 0;
  std::optional<uint64_t> rankEnd{};
  std::optional<Endpoint> endpoint{};

  bool includes(const Endpoint& other) const {
    return other.rank >= rankMin && (!rankEnd || other.rank < *rankEnd);
  }
};

using Candidates = std::deque<Candidate>;

class Order {
 public:
  explicit Order(const std::vector<std::string>& addresses) {
    if (addresses.empty()) fail(ErrorKind::INVALID_ARGUMENT, "a client needs a store's address");
    for (const auto& text : addresses) {
      auto address = Address::parse(text);
      if (!address) fail(ErrorKind::INVALID_ARGUMENT, "'" + text + "' is not HOST:PORT");
      given.push_back(*address);
    }
  }

  void learn(std::vector<Address> stores) {
    learned = std::move(stores);
    std::sort(learned.begin(), learned.end(), [this](const Address& one, const Address& other) {
      return ranking.of(one.storeId) < ranking.of(other.storeId);
    });
  }

  // Returns the lists that a failover tries side by side. `failed` is null at the first connection.
  std::vector<Candidates> after(const Connection* failed) const {
    return {rotated(learned, failed), rotated(given, failed)};
  }

  // Returns what the client prefers to this connection.
  Candidates before(const Connection& used) const {
    auto isUsed = [&](const Address& address) { return leadsTo(address, used); };
    auto store = std::find_if(learned.begin(), learned.end(), isUsed);
    auto way = std::find_if(given.begin(), given.end(), isUsed);
    Candidates candidates;
    for (auto it = learned.begin(); it != store; ++it) candidates.push_back({*it});
    if (store != learned.end()) {
      if (way == given.end() || store->text == used.name()) return candidates;
      // The client stays with its store if the learned address of that can be reached.
      if (way != given.begin()) candidates.push_back({*store});
    }
    for (auto it = given.begin(); it != way; ++it) candidates.push_back({*it});
    if (way != given.end()) candidates.push_back({*way, 0, used.endpoint().rank});
    return candidates;
  }

 private:
  static bool leadsTo(const Address& address, const Connection& connection) {
    if (address.isGiven()) return address.text == connection.name();
    return address.storeId == connection.storeId();
  }

  // Begins after the failed endpoint, and ends with it.
  static Candidates rotated(const std::vector<Address>& addresses, const Connection* failed) {
    Candidates candidates;
    for (const Address& address : addresses) candidates.push_back({address});
    auto own = std::find_if(candidates.begin(), candidates.end(), [&](const Candidate& candidate) {
      return failed != nullptr && leadsTo(candidate.address, *failed);
    });
    if (own == candidates.end()) return candidates;
    std::rotate(candidates.begin(), std::next(own), candidates.end());
    Candidate& last = candidates.back();
    if (last.address.text == failed->name()) {
      uint64_t nextRank = failed->endpoint().rank + 1;
      last.rankEnd = nextRank;
      candidates.push_front({last.address, nextRank});
    }
    return candidates;
  }

  Ranking ranking;
  std::vector<Address> learned;
  std::vector<Address> given;
};

}  // namespace pinion::internal
