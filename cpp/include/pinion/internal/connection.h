// One connection to a store: its capabilities, its load, and its probes.
#pragma once

#include "../error.h"
#include "deadline.h"
#include "endpoints.h"
#include "frames.h"
#include "health_check.h"
#include "pinion.capnp.h"
#include "retry.h"
#include "version.h"

#include <capnp/rpc-twoparty.h>

#include <array>
#include <memory>
#include <string>

namespace pinion::internal {

// Each sort of call has its own queue and its own bound, so that calls which wait long at the store
// do not hold up the others.
enum class TrafficClass {
  // Gets that may go together in one batch.
  GETS,
  READS,
  // The dispatcher's `SmallWindow` bounds their number further.
  WRITES,
  // The dispatcher's `WriteWindow` bounds their bytes further.
  LARGE_WRITES,
  WATCHES,
  // An open transaction counts here until it ends.
  TRANSACTIONS,
  TRANSACTION_CALLS,
};

inline constexpr std::array TRAFFIC_CLASSES = {
    TrafficClass::GETS,         TrafficClass::READS,   TrafficClass::WRITES,
    TrafficClass::LARGE_WRITES, TrafficClass::WATCHES, TrafficClass::TRANSACTIONS,
    TrafficClass::TRANSACTION_CALLS};

// By traffic class. A store stops reading a connection with 1,024 requests in flight, and would
// then seem silent. An open transaction is no request. Each may have one call beyond the bound, so
// that calls which wait for a lock cannot hold up the commit of its owner.
inline constexpr std::array<size_t, TRAFFIC_CLASSES.size()> REQUESTS_MAX = {
    16, 256, 256, 64, 256, 128, 160};
// For each traffic class. A larger request goes alone.
inline constexpr size_t REQUEST_BYTES_MAX = size_t{2} << 20;
// Room for the fields of a request and of the RPC protocol.
inline constexpr size_t ENVELOPE_BYTES = 1024;
// A store keeps less of a client's name.
inline constexpr size_t NAME_BYTES_MAX = 256;

// A store orders only the commits of one connection. So the connections to one cluster share their
// latest commit.
struct Commits {
  uint64_t latest = 0;
  size_t connectionCount = 0;
};

// The answer to `Admin.stores`. It has no addresses if the client knows its version.
struct StoreList {
  uint64_t version = 0;
  std::vector<Address> addresses;
};

class Connection {
 public:
  // The requests in flight of one traffic class.
  struct Load {
    size_t requests = 0;
    size_t bytes = 0;
  };

  Connection(Endpoint endpoint, kj::Own<kj::AsyncIoStream> socket)
      : remote(std::move(endpoint)), rpc(kj::heap<Rpc>(kj::mv(socket))) {}

  // Waits for the store's first answer.
  kj::Promise<void> greet() {
    return rpc->pinion.limitsRequest().send().then([this](auto limits) {
      messageBytesMax = std::max<uint64_t>(limits.getMessageBytesMax(), ENVELOPE_BYTES);
    });
  }

  // Learns the ids of the store and its cluster. They stay unknown if the store denies the call.
  kj::Promise<void> askInfo() {
    return admin().infoRequest().send().then(
        [this](auto info) {
          checkVersion(name(), info.getVersion().cStr());
          knownStoreId = info.getStoreId();
          knownClusterId = info.getClusterId();
        },
        [](kj::Exception&& exception) {
          if (!isDenial(exception)) kj::throwFatalException(kj::mv(exception));
        });
  }

  // The library accepts a private key of another certificate, and then shows no certificate.
  kj::Promise<void> checkCertificate() {
    return rpc->pinion.identityRequest().send().then([](auto identity) {
      if (identity.isAnonymous()) fail(ErrorKind::TLS, "tls.key does not fit tls.crt");
    });
  }

  kj::Promise<void> logIn(const std::string& token) {
    auto login = rpc->pinion.loginRequest();
    login.setToken(token.c_str());
    return login.send().ignoreResult();
  }

  kj::Promise<void> describe(const std::string& clientName, bool isLowPriority) {
    if (clientName.empty() && !isLowPriority) return kj::READY_NOW;
    auto request = rpc->pinion.describeRequest();
    request.setName(clientName.substr(0, NAME_BYTES_MAX).c_str());
    request.setLowPriority(isLowPriority);
    return request.send().ignoreResult();
  }

  // Makes this a connection of the client's cluster, before it takes calls.
  void join(uint64_t generation, std::shared_ptr<Commits> shared) {
    clusterGeneration = generation;
    commits = std::move(shared);
    commits->connectionCount++;
  }

  void noteCommit(uint64_t timestamp) { commits->latest = std::max(commits->latest, timestamp); }

  // The timestamp that the next commit must follow, or 0 if the store knows it.
  uint64_t observedTs() const { return commits->connectionCount > 1 ? commits->latest : 0; }

  // The probe has no timeout, because the answer `timedOut` would count as a heartbeat.
  kj::Promise<Verdict> probe() {
    if (!isOpen()) return Verdict::REFUSES;
    return txn().reserveRequest(capnp::MessageSize{8, 0}).send().then(
        [](auto answer) {
          if (!answer.isError()) return Verdict::SERVES;
          if (!answer.getError().isStore()) return Verdict::ANSWERS;
          auto error = answer.getError().getStore();
          bool isRefusal = error.isNotLeader() || error.isShuttingDown();
          return isRefusal ? Verdict::REFUSES : Verdict::ANSWERS;
        },
        [](kj::Exception&& exception) {
          if (isDenial(exception)) return Verdict::SERVES;
          bool hasEnded = exception.getType() == kj::Exception::Type::DISCONNECTED;
          return hasEnded ? Verdict::REFUSES : Verdict::ANSWERS;
        });
  }

  // These six need an open connection.
  kj::Promise<StoreList> askStores(uint64_t knownVersion, kj::Duration wait) {
    auto request = admin().storesRequest();
    request.setKnownVersion(knownVersion);
    request.setWaitMs(static_cast<uint32_t>(wait / kj::MILLISECONDS));
    return request.send().then([](auto answer) {
      KJ_REQUIRE(answer.isStores(), "the store does not name the stores");
      std::vector<Address> addresses;
      for (auto store : answer.getStores()) {
        if (store.getRemoved() || store.getId() == 0 || store.getAddresses().size() == 0) continue;
        auto address = Address::parse(toString(store.getAddresses()[0]), store.getId());
        if (address) addresses.push_back(*address);
      }
      return StoreList{answer.getVersion(), std::move(addresses)};
    });
  }

  kj::Promise<bool> hasLimit() {
    return rpc->pinion.identityRequest().send().then(
        [](auto user) { return user.getCallsPerSecond() > 0 || user.getBytesPerSecond() > 0; });
  }

  Raw::Client& raw() {
    if (!rpc->raw.get()) rpc->raw = kj::heap(rpc->pinion.rawRequest().send().getRaw());
    return *rpc->raw;
  }

  pinion_txn::Txn::Client& txn() {
    if (!rpc->txn.get()) rpc->txn = kj::heap(rpc->pinion.txnRequest().send().getTxn());
    return *rpc->txn;
  }

  pinion_watch::Watch::Client& watch() {
    if (!rpc->watch.get()) rpc->watch = kj::heap(rpc->pinion.watchRequest().send().getWatch());
    return *rpc->watch;
  }

  Admin::Client admin() { return rpc->pinion.adminRequest().send().getAdmin(); }

  const std::string& name() const { return remote.address.text; }
  const Endpoint& endpoint() const { return remote; }
  std::optional<uint64_t> clusterId() const { return knownClusterId; }
  uint64_t generation() const { return clusterGeneration; }

  // It is 0 if it is unknown.
  uint64_t storeId() const { return knownStoreId; }

  bool hasStoreOf(const Connection& other) const {
    return knownStoreId == 0 ? remote.text == other.remote.text : knownStoreId == other.storeId();
  }

  // The store would close the connection after a request with more bytes of keys and values.
  size_t payloadBytesMax() const { return messageBytesMax - ENVELOPE_BYTES; }

  Load& load(TrafficClass traffic) { return loads.at(static_cast<size_t>(traffic)); }

  bool hasSlot(TrafficClass traffic) {
    return load(traffic).requests < REQUESTS_MAX.at(static_cast<size_t>(traffic));
  }

  bool hasRoom(TrafficClass traffic, size_t bytes) {
    const Load& present = load(traffic);
    return present.bytes == 0 || present.bytes + bytes <= REQUEST_BYTES_MAX;
  }

  bool isOpen() const { return rpc.get() != nullptr && !rpc->frames.hasEnded(); }

  // Whether new calls and transactions should use this connection.
  bool isUsable() const { return isOpen() && retireReason == nullptr; }

  // Whether the open transactions may go on.
  bool isAlive() const { return isOpen() && !isAbandoned; }

  // After its reads have left, nothing more can move until the wait for memory has ended.
  bool isFailing() const {
    return isAlive() && healthCheck.isFailing() && !(hasLostReads && mayWaitForMemory());
  }

  // Whether a large request explains the silence, because it may wait for the store's memory.
  bool mayWaitForMemory() const { return hasWaitingUpload && !healthCheck.isProbeRefused(); }

  // Whether the reads in flight should go to another connection.
  bool losesReads() const { return isAbandoned || hasLostReads; }

  // Lets the calls in flight and the open transactions finish, and takes no new ones.
  void retire(const char* reason) {
    if (isUsable()) retireReason = reason;
  }

  // Takes no more calls, not even those of open transactions.
  void abandon(const char* reason) {
    retire(reason);
    isAbandoned = true;
  }

  // Gives up its reads, and lets the open transactions go on.
  void abandonReads(const char* reason) {
    retire(reason);
    hasLostReads = true;
  }

  // Why the connection is not usable.
  const char* whyLeft() const { return retireReason != nullptr ? retireReason : ENDED; }

  // Fails the requests in flight, and makes the store roll back the open transactions.
  void close(const char* reason) {
    if (rpc.get() == nullptr) return;
    closeReason = reason;
    rpc = nullptr;
  }

  // Why the client has closed the connection, or null.
  const char* whyClosed() const { return closeReason; }

  // Probes the connection while a call is late.
  void tick(bool hasLateCall, bool hasUpload) {
    hasWaitingUpload = hasUpload;
    if (!isAlive()) return;
    size_t bytes = 0;
    for (const Load& each : loads) bytes += each.bytes;
    if (!healthCheck.tick({hasLateCall, rpc->frames.takeProgress(), bytes})) return;
    probedAt = now();
    auto judged = probe().catch_([](kj::Exception&& /*malformed*/) { return Verdict::ANSWERS; });
    auto noted = judged.then([this](Verdict verdict) { healthCheck.noteAnswer(verdict); });
    rpc->probe = noted.eagerlyEvaluate(nullptr);
  }

  void noteAnswerTo(kj::TimePoint sentAt) {
    if (sentAt <= probedAt) healthCheck.noteProgress();
  }

  static constexpr const char* ENDED = "the connection has ended";

 private:
  struct Rpc {
    explicit Rpc(kj::Own<kj::AsyncIoStream> socket) : frames(kj::mv(socket)) {}

    Pinion::Client bootstrap() {
      capnp::MallocMessageBuilder message(4);
      auto store = message.getRoot<capnp::rpc::twoparty::VatId>();
      store.setSide(capnp::rpc::twoparty::Side::SERVER);
      return system.bootstrap(store).castAs<Pinion>();
    }

    Frames frames;
    capnp::TwoPartyVatNetwork network{frames, capnp::rpc::twoparty::Side::CLIENT};
    capnp::RpcSystem<capnp::rpc::twoparty::VatId> system = capnp::makeRpcClient(network);
    Pinion::Client pinion = bootstrap();
    kj::Own<Raw::Client> raw;
    kj::Own<pinion_txn::Txn::Client> txn;
    kj::Own<pinion_watch::Watch::Client> watch;
    kj::Promise<void> probe = nullptr;
  };

  Endpoint remote;
  kj::Own<Rpc> rpc;
  std::shared_ptr<Commits> commits;
  std::array<Load, TRAFFIC_CLASSES.size()> loads{};
  size_t messageBytesMax = ENVELOPE_BYTES;
  uint64_t knownStoreId = 0;
  std::optional<uint64_t> knownClusterId;
  uint64_t clusterGeneration = 0;
  HealthCheck healthCheck;
  kj::TimePoint probedAt = kj::origin<kj::TimePoint>();
  const char* closeReason = nullptr;
  const char* retireReason = nullptr;
  bool isAbandoned = false;
  bool hasLostReads = false;
  // At the latest tick, a large request was within the time that it may wait for memory.
  bool hasWaitingUpload = false;
};

using Opened = std::shared_ptr<Connection>;

}  // namespace pinion::internal
