// Addresses, and the endpoints that they resolve to. An endpoint is one IP address and port.
#pragma once

#include "../error.h"

#include <kj/async-io.h>

#include <algorithm>
#include <charconv>
#include <map>
#include <memory>
#include <random>
#include <vector>

namespace pinion::internal {

// HOST:PORT, as the program has given it or as the cluster has named it.
struct Address {
  std::string text;
  std::string host;
  // It is 0 for a given address.
  uint64_t storeId = 0;

  static std::optional<Address> parse(const std::string& text, uint64_t storeId = 0) {
    size_t colon = text.rfind(':');
    std::string host = colon == std::string::npos ? "" : text.substr(0, colon);
    if (host.empty() || host.find_first_of("/*, ") != std::string::npos) return std::nullopt;
    uint16_t port = 0;
    const char* end = text.data() + text.size();
    if (std::from_chars(&text[colon + 1], end, port).ptr != end || port == 0) return std::nullopt;
    return Address{text, host, storeId};
  }

  bool isGiven() const { return storeId == 0; }
};

struct Endpoint {
  Address address;
  // IP:PORT.
  std::string text;
  // Among the endpoints of one address, the client prefers the lowest rank.
  uint64_t rank = 0;
  // Set if the address has no other endpoint. The text lacks the scope of an IPv6 address.
  std::shared_ptr<kj::Own<kj::NetworkAddress>> resolved{};
};

// Orders things in a way that is stable for one client, and differs between clients (rendezvous
// hashing).
class Ranking {
 public:
  // This is the finalizer of SplitMix64.
  uint64_t of(uint64_t number) const {
    uint64_t mixed = number ^ salt;
    mixed = (mixed ^ (mixed >> 30U)) * 0xbf58476d1ce4e5b9U;
    mixed = (mixed ^ (mixed >> 27U)) * 0x94d049bb133111ebU;
    return mixed ^ (mixed >> 31U);
  }

 private:
  static uint64_t drawSalt() {
    std::random_device device;
    return std::uniform_int_distribution<uint64_t>()(device);
  }

  uint64_t salt = drawSalt();
};

class Resolver {
 public:
  explicit Resolver(kj::Network& network) : network(network) {}

  // Returns the endpoints by rank. KJ looks a name up on a thread, and blocks the event loop if
  // that is cancelled. So a lookup stays here until it ends, and callers share it meanwhile.
  kj::Promise<std::vector<Endpoint>> resolve(const Address& address) {
    for (auto lookup = lookups.begin(); lookup != lookups.end();) {
      lookup = *lookup->second.hasEnded ? lookups.erase(lookup) : std::next(lookup);
    }
    auto lookup = lookups.find(address.text);
    if (lookup == lookups.end()) lookup = lookups.emplace(address.text, lookUp(address)).first;
    return lookup->second.result.addBranch().then(
        [this, address](const Resolved& resolved) { return endpointsOf(address, resolved); });
  }

 private:
  using Resolved = std::shared_ptr<kj::Own<kj::NetworkAddress>>;

  struct Lookup {
    std::shared_ptr<bool> hasEnded;
    kj::ForkedPromise<Resolved> result;
  };

  static constexpr uint64_t OTHER_FAMILY = uint64_t{1} << 63U;

  Lookup lookUp(const Address& address) {
    auto hasEnded = std::make_shared<bool>(false);
    auto result = network.parseAddress(address.text.c_str()).then(
        [hasEnded](kj::Own<kj::NetworkAddress> resolved) {
          *hasEnded = true;
          return std::make_shared<kj::Own<kj::NetworkAddress>>(kj::mv(resolved));
        },
        [hasEnded](kj::Exception&& exception) -> Resolved {
          *hasEnded = true;
          kj::throwFatalException(kj::mv(exception));
        });
    return {hasEnded, result.fork()};
  }

  // KJ shows the endpoints only as text, with commas between them.
  std::vector<Endpoint> endpointsOf(const Address& address, const Resolved& resolved) const {
    std::string all = (*resolved)->toString().cStr();
    std::vector<Endpoint> endpoints;
    for (size_t start = 0; start <= all.size(); start += endpoints.back().text.size() + 1) {
      std::string text = all.substr(start, all.find(',', start) - start);
      bool isFirstFamily = startsWith(text, "[") == startsWith(all, "[");
      uint64_t rank = ranking.of(std::hash<std::string>()(text)) >> 1U;
      endpoints.push_back({address, text, isFirstFamily ? rank : rank | OTHER_FAMILY});
    }
    if (endpoints.size() == 1) endpoints.front().resolved = resolved;
    std::sort(endpoints.begin(), endpoints.end(),
              [](const Endpoint& one, const Endpoint& other) { return one.rank < other.rank; });
    return endpoints;
  }

  kj::Network& network;
  Ranking ranking;
  std::map<std::string, Lookup> lookups;
};

}  // namespace pinion::internal
