// One connection to a store: its capabilities, its load, and the detection of a silent store.
#pragma once

#include "../error.h"
#include "frames.h"
#include "pinion.capnp.h"

#include <capnp/rpc-twoparty.h>

#include <array>
#include <memory>
#include <string>

namespace pinion::internal {

// Each sort of call has its own queue and its own bound, so that calls which wait long at the store
// do not hold up the others.
enum class Lane {
  // Gets that may go together in one batch.
  GETS,
  READS,
  WRITES,
  WATCHES,
  // An open transaction counts here until it ends.
  TRANSACTIONS,
  TRANSACTION_CALLS,
};

inline constexpr std::array LANES = {
    Lane::GETS,    Lane::READS,        Lane::WRITES,
    Lane::WATCHES, Lane::TRANSACTIONS, Lane::TRANSACTION_CALLS};

// By lane. A store stops reading a connection with 1,024 requests in flight, and would then seem
// silent. An open transaction is no request. There is room for a call of each, so that those which
// wait for a lock leave room for the commit of its owner.
inline constexpr std::array<size_t, LANES.size()> REQUESTS_MAX = {16, 256, 256, 256, 128, 160};
// For each lane. A larger request goes alone.
inline constexpr size_t REQUEST_BYTES_MAX = size_t{2} << 20;
// A store may be silent for so many ticks, and for one more for each MiB that it may be receiving.
inline constexpr unsigned SILENT_TICKS_MAX = 4;
inline constexpr size_t BYTES_OF_TICK = size_t{1} << 20;
// Room for the fields of a request and of the RPC protocol.
inline constexpr size_t ENVELOPE_BYTES = 1024;
// A store keeps less of a client's name.
inline constexpr size_t NAME_BYTES_MAX = 256;

class Connection {
 public:
  // The requests in flight of one lane.
  struct Load {
    size_t requests = 0;
    size_t bytes = 0;
  };

  Connection(std::string address, kj::Own<kj::AsyncIoStream> socket)
      : address(std::move(address)), rpc(kj::heap<Rpc>(kj::mv(socket))) {}

  // Waits for the store's first answer.
  kj::Promise<void> greet() {
    return rpc->pinion.limitsRequest().send().then([this](auto limits) {
      messageBytesMax = std::max<uint64_t>(limits.getMessageBytesMax(), ENVELOPE_BYTES);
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

  // Stores up to 0.3.0 refuse this call, and serve the others.
  kj::Promise<void> describe(const std::string& clientName, bool isLowPriority) {
    if (clientName.empty() && !isLowPriority) return kj::READY_NOW;
    auto request = rpc->pinion.describeRequest();
    request.setName(clientName.substr(0, NAME_BYTES_MAX).c_str());
    request.setLowPriority(isLowPriority);
    return request.send().ignoreResult().catch_([](kj::Exception&& exception) {
      if (exception.getType() == kj::Exception::Type::DISCONNECTED) {
        kj::throwFatalException(kj::mv(exception));
      }
    });
  }

  // A store orders only the commits of one connection. So connections that replace each other
  // share their latest commit.
  void follow(Connection& old) {
    commits = old.commits;
    commits->isShared = true;
  }

  void noteCommit(uint64_t timestamp) { commits->latest = std::max(commits->latest, timestamp); }

  // The timestamp that the next commit must follow, or 0 if the store knows it.
  uint64_t observedTs() const { return commits->isShared ? commits->latest : 0; }

  // These five need an open connection.
  kj::Promise<bool> hasLimit() {
    return rpc->pinion.identityRequest().send().then(
        [](auto user) { return user.getCallsPerSecond() > 0 || user.getBytesPerSecond() > 0; },
        [](kj::Exception&& exception) {
          // An old store refuses the call.
          if (exception.getType() == kj::Exception::Type::UNIMPLEMENTED) return false;
          kj::throwFatalException(kj::mv(exception));
        });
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

  const std::string& name() const { return address; }

  // The store would close the connection after a request with more bytes of keys and values.
  size_t payloadBytesMax() const { return messageBytesMax - ENVELOPE_BYTES; }

  Load& load(Lane lane) { return loads.at(static_cast<size_t>(lane)); }

  bool hasRoom(Lane lane, size_t bytes) {
    const Load& present = load(lane);
    if (present.requests >= REQUESTS_MAX.at(static_cast<size_t>(lane))) return false;
    return present.bytes == 0 || present.bytes + bytes <= REQUEST_BYTES_MAX;
  }

  bool isOpen() const { return rpc.get() != nullptr && !rpc->frames.hasEnded(); }

  // Whether new calls and transactions should use this connection.
  bool isUsable() const { return isOpen() && !isRetired; }

  // Lets the calls in flight and the open transactions finish, and takes no new ones.
  void retire() { isRetired = true; }

  // Fails the requests in flight, and makes the store roll back the open transactions.
  void close(const char* reason) {
    if (rpc.get() == nullptr) return;
    closeReason = reason;
    rpc = nullptr;
  }

  // Why the client has closed the connection, or null.
  const char* whyClosed() const { return closeReason; }

  // Pings a silent store, and closes the connection if it stays silent. Ticks are counted instead
  // of time, so that a pause of this process is not blamed on the store.
  void tick() {
    if (rpc.get() == nullptr) return;
    Load total;
    for (const Load& lane : loads) {
      total.requests += lane.requests;
      total.bytes += lane.bytes;
    }
    silentTicks = rpc->frames.takeProgress() || total.requests == 0 ? 0 : silentTicks + 1;
    if (silentTicks == 1) {
      // A store answers this even while other calls wait for a lock or a leader.
      auto ping = rpc->pinion.limitsRequest().send().ignoreResult();
      rpc->ping = ping.eagerlyEvaluate([](kj::Exception&& /*seenByTheCalls*/) {});
    }
    if (silentTicks >= SILENT_TICKS_MAX + total.bytes / BYTES_OF_TICK) close("the store is silent");
  }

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
    kj::Promise<void> ping = nullptr;
  };

  struct Commits {
    uint64_t latest = 0;
    bool isShared = false;
  };

  std::string address;
  kj::Own<Rpc> rpc;
  std::shared_ptr<Commits> commits = std::make_shared<Commits>();
  std::array<Load, LANES.size()> loads{};
  size_t messageBytesMax = ENVELOPE_BYTES;
  size_t silentTicks = 0;
  const char* closeReason = nullptr;
  bool isRetired = false;
};

}  // namespace pinion::internal
