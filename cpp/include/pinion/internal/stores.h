// Failover: the client uses one store until it fails, and then the next one of its list.
#pragma once

#include "../types.h"
#include "connection.h"
#include "deadline.h"
#include "rules.h"

#include <algorithm>
#include <charconv>

namespace pinion::internal {

class Stores {
  using Opened = std::shared_ptr<Connection>;

 public:
  Stores(kj::AsyncIoProvider& io, const std::vector<std::string>& addresses, Options options)
      : io(io), options(std::move(options)) {
    if (addresses.empty()) fail(ErrorKind::INVALID_ARGUMENT, "a client needs a store's address");
    for (const auto& address : addresses) stores.push_back({address, hostOf(address)});
  }

  // The connection for new calls, or null.
  Opened current() const { return latest && latest->isUsable() ? latest : nullptr; }

  // Tries each address once. The next one begins when an attempt has failed or has had a head
  // start, so a silent store costs little. The result is null if all have failed.
  kj::Promise<Opened> connect() {
    auto [won, winner] = kj::newPromiseAndFulfiller<Opened>();
    auto race = kj::heap<Race>(Race{kj::mv(winner)});
    start(*race, 0);
    return won.attach(kj::mv(race));
  }

  // Opens another connection to the store of `old`, and makes it the current one. The result is
  // null if `old` is not current by then.
  kj::Promise<Opened> replace(const Opened& old) {
    auto isOld = [&](const Store& store) { return store.address == old->name(); };
    auto opened = open(*std::find_if(stores.begin(), stores.end(), isOld));
    return opened.then([this, old](const Opened& fresh) {
      if (current() != old) return Opened();
      fresh->follow(*old);
      return latest = fresh;
    });
  }

  // The error of the latest `connect`, if another one would not help.
  std::optional<Error> refusal() const {
    bool isAllTls = true;
    for (const Store& store : stores) {
      if (store.error && store.error->kind == ErrorKind::PERMISSION_DENIED) return store.error;
      isAllTls = isAllTls && store.error && store.error->kind == ErrorKind::TLS;
    }
    if (!isAllTls) return std::nullopt;
    return Error{ErrorKind::TLS, describeErrors()};
  }

  // Empty if no attempt has failed since the last connection was made.
  std::string describeErrors() const {
    std::string text;
    for (const Store& store : stores) {
      if (store.error) text += (text.empty() ? "" : "; ") + store.error->message;
    }
    return text;
  }

 private:
  // A store refuses a wrong token only after a pause.
  static constexpr kj::Duration LOGIN_MAX = 10 * kj::SECONDS;
  static constexpr int64_t HEAD_STARTS_OF_FAILOVER = 12;

  struct Store {
    std::string address;
    std::string host;
    std::optional<Error> error{};
  };

  struct Race {
    kj::Own<kj::PromiseFulfiller<Opened>> winner;
    size_t started = 0;
    size_t failed = 0;
    kj::Vector<kj::Promise<void>> attempts{};
  };

  static std::string hostOf(const std::string& address) {
    size_t colon = address.rfind(':');
    std::string host = colon == std::string::npos ? "" : address.substr(0, colon);
    uint16_t port = 0;
    const char* end = address.data() + address.size();
    bool isValid = !host.empty() && host.find_first_of("/*, ") == std::string::npos;
    isValid = isValid && std::from_chars(&address[colon + 1], end, port).ptr == end && port != 0;
    if (!isValid) fail(ErrorKind::INVALID_ARGUMENT, "'" + address + "' is not HOST:PORT");
    return host;
  }

  void start(Race& race, size_t turn) {
    if (turn != race.started || turn == stores.size() || !race.winner->isWaiting()) return;
    race.started++;
    size_t index = (first + turn) % stores.size();
    auto attempt = kj::evalNow([&] { return open(stores[index]); });
    auto ended = attempt.then(
        [this, &race, index](const Opened& opened) { win(race, index, opened); },
        [this, &race, index](kj::Exception&& exception) { lose(race, index, exception); });
    race.attempts.add(ended.eagerlyEvaluate(nullptr));
    auto waited = after(headStart()).then([this, &race, turn] { start(race, turn + 1); });
    race.attempts.add(waited.eagerlyEvaluate(nullptr));
  }

  void win(Race& race, size_t index, const Opened& opened) {
    if (!race.winner->isWaiting()) return;
    for (Store& store : stores) store.error.reset();
    first = (index + 1) % stores.size();
    latest = opened;
    race.winner->fulfill(kj::cp(opened));
  }

  void lose(Race& race, size_t index, const kj::Exception& exception) {
    Store& store = stores[index];
    store.error = failureOf(exception, Effect::READ, store.address).error;
    // In TLS 1.3 a store refuses the client's certificate by an alert after the handshake.
    if (options.security && descriptionOf(exception).find(" alert ") != std::string_view::npos) {
      store.error->kind = ErrorKind::TLS;
    }
    if (++race.failed == stores.size()) race.winner->fulfill(nullptr);
    start(race, race.started);
  }

  // Even the last address gets more than half of a call's time.
  kj::Duration headStart() const {
    auto turns = static_cast<int64_t>(2 * stores.size() + 1);
    return std::min(options.failoverAfter / HEAD_STARTS_OF_FAILOVER, options.timeout / turns);
  }

  kj::Promise<Opened> open(const Store& store) {
    auto resolved = io.getNetwork().parseAddress(store.address.c_str());
    auto connected = resolved.then([this, &store](kj::Own<kj::NetworkAddress> address) {
      const auto& security = options.security;
      auto socket = security ? security->connect(*address, store.host) : address->connect();
      return socket.attach(kj::mv(address));
    });
    auto greeted = connected.then([&store](kj::Own<kj::AsyncIoStream> socket) {
      auto connection = std::make_shared<Connection>(store.address, kj::mv(socket));
      return connection->greet().then([connection] { return connection; });
    });
    return within(options.failoverAfter, kj::mv(greeted)).then([this](const Opened& connection) {
      auto described = identify(*connection).then([this, connection] {
        return connection->describe(options.name, options.lowPriority);
      });
      return within(LOGIN_MAX, described.then([connection] { return connection; }));
    });
  }

  kj::Promise<void> identify(Connection& connection) const {
    const auto& security = options.security;
    if (security && !security->token().empty()) return connection.logIn(security->token());
    if (security && security->hasCertificate()) return connection.checkCertificate();
    return kj::READY_NOW;
  }

  kj::Promise<void> after(kj::Duration delay) { return io.getTimer().atTime(now() + delay); }

  kj::Promise<Opened> within(kj::Duration patience, kj::Promise<Opened> step) {
    return step.exclusiveJoin(after(patience).then(
        []() -> kj::Promise<Opened> { return KJ_EXCEPTION(DISCONNECTED, "the store is silent"); }));
  }

  kj::AsyncIoProvider& io;
  Options options;
  std::vector<Store> stores;
  // The index of the store that the next `connect` tries first.
  size_t first = 0;
  Opened latest;
};

}  // namespace pinion::internal
