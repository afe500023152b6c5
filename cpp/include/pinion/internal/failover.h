// Chooses the connection for new calls, by the rules of "Choosing a store" in
// tests/clients/rules.md.
#pragma once

#include "failback.h"
#include "notices.h"
#include "race.h"

#include <list>
#include <map>

namespace pinion::internal {

class Stores {
 public:
  Stores(kj::AsyncIoProvider& io, const std::vector<std::string>& addresses, const Options& options,
         const Notices& notices)
      : timeout(options.timeout),
        failoverAfter(options.failoverAfter),
        notices(notices),
        order(addresses),
        cluster(options),
        dialer(io, options) {}

  // The connection for new calls, or null.
  Opened current() const { return latest && latest->isUsable() ? latest : nullptr; }

  // The current connection, and earlier ones that are still in use.
  const std::list<Opened>& connections() const { return all; }

  void dropClosed() {
    all.remove_if([](const Opened& connection) { return connection->whyClosed(); });
  }

  // Tells the clusters apart that the client has belonged to.
  uint64_t generation() const { return cluster.generation(); }

  // Tries each endpoint once, to get a current connection. Returns an error if another try would
  // not help. If the client follows another cluster, all earlier connections are abandoned.
  kj::Promise<std::optional<Error>> connect() {
    auto findings = std::make_shared<Findings>();
    if (!failure) failure = findings;
    return failOver(false, findings).then([this, findings, began = now()] {
      return current() ? std::nullopt : conclude(findings, began);
    });
  }

  bool hasFailing() const {
    return std::any_of(all.begin(), all.end(), [](const Opened& one) { return one->isFailing(); });
  }

  // Abandons the failing connections, if a store passes a probe before they answer theirs.
  kj::Promise<void> search() {
    auto used = current();
    if (!used || used->isFailing()) return searchAnew();
    return dialer.probe(used).then(
        [this]() -> kj::Promise<void> {
          abandonFailing();
          return kj::READY_NOW;
        },
        [this](kj::Exception&& /*failure*/) { return searchAnew(); });
  }

  // Opens another connection to the endpoint of `old`, and makes it the current one. The result is
  // null if `old` is not current by then.
  kj::Promise<Opened> replace(const Opened& old) {
    return dialer.open(old->endpoint(), cluster).then([this, old](const Opened& fresh) {
      if (current() != old || !fits(*fresh)) return Opened();
      use(fresh);
      return fresh;
    });
  }

  // Leaves a store that finds no leader. If all stores say so, the client changes stores ever more
  // slowly, and its calls get their refusals on the connection that it has.
  void leaveLeaderless(Connection& connection) {
    if (&connection == current().get()) {
      kj::TimePoint time = now();
      if (time < nextLeave) return;
      if (time - nextLeave > 2 * LEAVE_PAUSE_MAX) leaves = {};
      nextLeave = time + leaves.next(LEAVE_PAUSE_MAX);
    }
    connection.retire("the store finds no leader");
  }

  // Leaves a store that may be cut off. But it may also be overloaded, and the new connections of
  // many clients would then take all its time.
  void leaveAfterTimeout(Connection& connection, const char* why) {
    for (auto each = patientUntil.begin(); each != patientUntil.end();) {
      each = now() >= each->second ? patientUntil.erase(each) : std::next(each);
    }
    if (connection.isUsable() && patientUntil.emplace(connection.name(), now() + PATIENCE).second) {
      connection.retire(why);
    }
  }

  bool isReturnDue(kj::TimePoint time) const {
    return failback.isDue(time) && !isReturning && current();
  }

  // Moves to the first preferred endpoint that serves. Needs a current connection.
  kj::Promise<void> tryReturn() {
    isReturning = true;
    auto findings = std::make_shared<Findings>();
    auto ended = Race::run(dialer, cluster, {order.before(*latest)}, {true}, findings);
    return ended.then([this, findings] {
      isReturning = false;
      failback.noteLook(now());
      const Opened& fresh = findings->winner;
      if (!fresh || !fits(*fresh) || fresh->hasStoreOf(*latest)) return;
      moveTo(fresh);
      failback.noteReturn(now());
    });
  }

  // Learns the stores when their list has another version than this, and returns its version. After
  // a failure, the earlier ones stay. Needs a current connection.
  kj::Promise<uint64_t> awaitStores(uint64_t version, kj::Duration wait) {
    auto answered = dialer.within(wait + failoverAfter, latest->askStores(version, wait));
    return answered.then([this, asked = latest](StoreList list) {
      bool isOwn = asked->generation() == generation();
      if (isOwn && !list.addresses.empty()) order.learn(std::move(list.addresses));
      return list.version;
    });
  }

  // Nothing if no attempt to connect has failed since the last connection was made.
  std::optional<Error> whyUnreachable() const {
    if (!failure || failure->losses.empty()) return std::nullopt;
    std::string message = "cannot reach a store: " + failure->describe();
    if (cluster.isFixed() && failure->hasMetOnlyForeign()) {
      return Error{ErrorKind::FAILED, message, CLUSTER_NOT_MATCH};
    }
    return Error{ErrorKind::UNAVAILABLE, message};
  }

 private:
  static constexpr kj::Duration LEAVE_PAUSE_MAX = 1 * kj::SECONDS;
  // Timeouts make the client leave an endpoint at most once in this time.
  static constexpr kj::Duration PATIENCE = 10 * kj::SECONDS;
  static constexpr const char* UNSERVED = "a call is late, and the store has failed a probe";

  kj::Promise<void> failOver(bool needsProbe, std::shared_ptr<Findings> findings) {
    Race::Rules rules{needsProbe, latest ? latest->storeId() : 0};
    return Race::run(dialer, cluster, order.after(latest.get()), rules, kj::mv(findings));
  }

  kj::Promise<void> searchAnew() {
    auto findings = std::make_shared<Findings>();
    return failOver(true, findings).then([this, findings, suspect = latest] {
      const Opened& fresh = findings->winner;
      // If all addresses lead to another cluster, `connect` decides what follows.
      if (!hasFailing() || !(fresh || findings->isAllForeign())) return;
      abandonFailing();
      suspect->retire(UNSERVED);
      if (fresh && !current() && fits(*fresh)) moveTo(fresh);
    });
  }

  void abandonFailing() {
    for (const Opened& connection : all) {
      if (!connection->isFailing()) continue;
      // A transaction that began again would lose its age and its upload.
      if (connection->mayWaitForMemory()) {
        connection->abandonReads(UNSERVED);
      } else {
        connection->abandon(UNSERVED);
      }
    }
  }

  std::optional<Error> conclude(const std::shared_ptr<Findings>& findings, kj::TimePoint began) {
    if (findings->winner) {
      if (cluster.accepts(*findings->winner)) moveTo(findings->winner);
      return std::nullopt;
    }
    failure = findings;
    Opened foreign = std::exchange(findings->foreign, nullptr);
    bool isReplaced = findings->isAllForeign() && !findings->isMixed;
    // A race that has taken longer may have stood still with the event loop.
    bool isAway = cluster.noteOutage(std::max(began, now() - failoverAfter)) >= timeout;
    if (!foreign || cluster.isFixed() || !(isReplaced || isAway)) return refusalIn(*findings);
    follow(foreign);
    return std::nullopt;
  }

  std::optional<Error> refusalIn(const Findings& findings) const {
    for (const auto& [error, address, isIPv6] : findings.losses) {
      if (address.isGiven() && error.kind == ErrorKind::PERMISSION_DENIED) return error;
    }
    auto isTls = [](const Error& error) { return error.kind == ErrorKind::TLS; };
    if (findings.haveAllGivenFailed(isTls)) return Error{ErrorKind::TLS, findings.describe()};
    if (!cluster.isFixed() || !findings.isAllForeign()) return std::nullopt;
    return Error{ErrorKind::FAILED, findings.describe(), CLUSTER_NOT_MATCH};
  }

  // The cluster may have changed since a race has checked the connection.
  bool fits(const Connection& fresh) const { return fresh.isOpen() && cluster.accepts(fresh); }

  void follow(const Opened& fresh) {
    std::string old = cluster.name();
    for (const Opened& connection : all) connection->abandon("the cluster was replaced");
    cluster.forget();
    order.learn({});
    use(fresh);
    const std::string& to = fresh->endpoint().text;
    std::string message = "left " + old + " for " + cluster.name() + " at " + to;
    notices.post({Notice::Kind::CLUSTER_CHANGED, message, to});
  }

  void moveTo(const Opened& fresh) {
    Opened old = latest;
    use(fresh);
    if (!old) return;
    const std::string& to = fresh->endpoint().text;
    std::string way = " from " + old->endpoint().text + " to " + to;
    if (old->isUsable()) return notices.post({Notice::Kind::MOVED, "moved" + way, to});
    failback.noteFailover(now());
    notices.post({Notice::Kind::FAILOVER, "failed over" + way + ": " + old->whyLeft(), to});
  }

  void use(const Opened& fresh) {
    cluster.admit(*fresh);
    failure = nullptr;
    latest = fresh;
    all.push_back(fresh);
  }

  kj::Duration timeout;
  kj::Duration failoverAfter;
  const Notices& notices;
  Order order;
  Cluster cluster;
  Dialer dialer;
  Opened latest;
  std::list<Opened> all;
  // Of the latest `connect` that has failed since the last connection, or else the one under way.
  std::shared_ptr<Findings> failure;
  Failback failback;
  bool isReturning = false;
  Backoff leaves;
  kj::TimePoint nextLeave = now();
  // By the name of a connection, until when timeouts are no reason to leave it.
  std::map<std::string, kj::TimePoint> patientUntil;
};

}  // namespace pinion::internal
