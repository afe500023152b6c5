// One try of a transaction, as the function of `Client::transact` sees it.
#pragma once

#include "internal/free_keys.h"
#include "internal/txn_scans.h"
#include "reader.h"

namespace pinion {

namespace internal {
class Tries;
}  // namespace internal

// The first read takes the snapshot, and reads see the transaction's own changes. The reference is
// valid until the promise of the transaction's function has ended. A try does not commit if a read
// or a lock has failed, except with `LOCK_HELD`, or if it was dropped or is still pending then.
//
// Reads and locks that are started together share a round trip, and take effect in their order.
//
// A scan shows the changes that the transaction has made before the call of `scan`. Those may make
// a page longer than `pagePairsMax`.
class Transaction final : public Reader {
 public:
  Transaction(const Transaction&) = delete;
  Transaction& operator=(const Transaction&) = delete;
  ~Transaction() override { reads->hasTryEnded = true; }

  [[nodiscard]] kj::Promise<Values> getMany(std::vector<std::string> keys) override {
    return read<Value>(std::move(keys));
  }

  [[nodiscard]] kj::Promise<std::vector<Versioned>> getVersioned(
      std::vector<std::string> keys) override {
    return read<Versioned>(std::move(keys));
  }

  // Waits in a queue for up to 256 keys, and returns their newest values in their order. Nobody
  // else changes them before the commit, or else that fails.
  //
  // It waits for other transactions for at most `waitMax`, which may be 0. After that it fails with
  // `LOCK_HELD`, has locked none of the keys, and the transaction goes on. `Client::transact` does
  // not retry after that error.
  [[nodiscard]] kj::Promise<Values> lock(std::vector<std::string> keys,
                                         std::optional<kj::Duration> waitMax = std::nullopt) {
    if (waitMax && *waitMax < 0 * kj::SECONDS) {
      return internal::toException({ErrorKind::INVALID_ARGUMENT, "waitMax must not be negative"});
    }
    auto own = changesOf(keys);
    return finish(session->lock(std::move(keys), waitMax), std::move(own));
  }

  // Locks the first `limit` keys of a range that nobody has locked, from 1 to 256, and returns
  // their newest pairs. It does not queue, so there may be fewer or none. It passes the keys that
  // this transaction has locked or changed.
  [[nodiscard]] kj::Promise<std::vector<Pair>> lockFree(Range range, uint32_t limit = 1) {
    if (limit == 0 || limit > internal::FreeKeys::LIMIT_MAX) {
      return internal::toException({ErrorKind::INVALID_ARGUMENT, "limit must be from 1 to 256"});
    }
    auto keys = kj::heap<internal::FreeKeys>(session, reads, std::move(range), changes, scans);
    auto locked = kj::evalNow([&] { return keys->lock(limit); });
    return internal::track(reads, locked.attach(kj::mv(keys)));
  }

  // The client keeps changes until the commit. They throw once the commit has begun.
  void put(std::string key, Bytes value) { entryToChange(std::move(key)) = std::move(value); }
  void remove(std::string key) { entryToChange(std::move(key)).reset(); }

  // Makes the commit depend on what others have committed for a key, which this transaction may
  // also change. Throws if the key has a condition already.
  void check(std::string key, Condition condition) {
    reads->checkOpen();
    if (!conditions.emplace(std::move(key), std::move(condition)).second) {
      internal::fail(ErrorKind::INVALID_ARGUMENT, "a key may have only one condition");
    }
  }

 private:
  friend class internal::Tries;

  // The changes of some keys of a read, each with the key's index.
  using OwnChanges = std::vector<std::pair<size_t, std::optional<Bytes>>>;

  explicit Transaction(std::shared_ptr<internal::Session> session) : session(std::move(session)) {}

  std::shared_ptr<internal::Source<VersionedPair>> beginScan(Range range,
                                                             ScanOptions options) override {
    using Source = internal::TransactionScanSource;
    internal::PageQuery query{std::move(range), options};
    return std::make_shared<Source>(session, reads, std::move(query), changes, scans);
  }

  std::optional<Bytes>& entryToChange(std::string key) {
    reads->checkOpen();
    scans->save(changes, key);
    return changes[std::move(key)];
  }

  template <typename Item>
  kj::Promise<std::vector<Item>> read(std::vector<std::string> keys) {
    auto own = changesOf(keys);
    return finish(session->get<Item>(std::move(keys)), std::move(own));
  }

  OwnChanges changesOf(const std::vector<std::string>& keys) const {
    OwnChanges own;
    for (size_t index = 0; index < keys.size(); index++) {
      auto change = changes.find(keys[index]);
      if (change != changes.end()) own.emplace_back(index, change->second);
    }
    return own;
  }

  // Tracks a read, and puts the transaction's own changes into its result.
  template <typename Item>
  kj::Promise<std::vector<Item>> finish(kj::Promise<std::vector<Item>> sent, OwnChanges own) {
    auto found = internal::track(reads, std::move(sent));
    return found.then([own = std::move(own)](std::vector<Item> items) {
      for (const auto& [index, value] : own) {
        items[index] = Item{value ? Value(value->view()) : std::nullopt};
      }
      return items;
    });
  }

  std::shared_ptr<internal::Reads> reads = std::make_shared<internal::Reads>();
  std::shared_ptr<internal::Session> session;
  internal::Changes changes;
  internal::Conditions conditions;
  std::shared_ptr<internal::OpenScans> scans = std::make_shared<internal::OpenScans>();
};

}  // namespace pinion
