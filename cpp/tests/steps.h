// The steps of a transaction that are under way together, and `lockFree`.
#pragma once

#include "case.h"

// A transaction that stays open until the case lets it commit.
class OpenTransaction {
 public:
  explicit OpenTransaction(Case& it) : it(it) {
    auto [begun, tell] = kj::newPromiseAndFulfiller<void>();
    ended = it.client.transact([this, tell = kj::mv(tell)](pinion::Transaction& txn) mutable {
      KJ_ASSERT(std::exchange(transaction, &txn) == nullptr, "the function has run again");
      tell->fulfill();
      return kj::mv(gate.promise);
    });
    it.wait(kj::mv(begun));
  }

  pinion::Transaction* operator->() const { return transaction; }

  void commit() {
    gate.fulfiller->fulfill();
    it.wait(kj::mv(ended));
  }

 private:
  Case& it;
  pinion::Transaction* transaction = nullptr;
  kj::PromiseFulfillerPair<void> gate = kj::newPromiseAndFulfiller<void>();
  kj::Promise<void> ended = nullptr;
};

// Gives so many transactional keys the value "old".
inline void fillOld(Case& it, size_t count) {
  it.wait(it.client.transact([&](pinion::Transaction& txn) -> kj::Promise<void> {
    for (size_t at = 0; at < count; at++) txn.put(it.key(at), "old");
    return kj::READY_NOW;
  }));
}

// The test holds the answers back from the pause until it has seen the last step.
inline void together(Case& it) {
  fillOld(it, 4);
  OpenTransaction txn(it);
  Case::pause();
  auto earlier = txn->get(it.key(0));
  auto scan = txn->scan(pinion::Range::prefix(it.key(1)));
  auto page = scan.next();
  auto locked = txn->lock({it.key(2)});
  auto free = txn->lockFree({it.key(2), it.key(4)});
  for (size_t at = 0; at < 4; at++) txn->put(it.key(at), "new");
  auto later = txn->getMany({it.key(0), it.prefix + "last"});
  KJ_ASSERT(it.wait(kj::mv(later)).at(0) == "new");
  KJ_ASSERT(it.wait(kj::mv(earlier)) == "old");
  KJ_ASSERT(it.wait(kj::mv(page)).at(0).value == "old");
  KJ_ASSERT(it.wait(kj::mv(locked)).at(0) == "old");
  KJ_ASSERT(it.wait(kj::mv(free)).at(0).key == it.key(3));
  txn.commit();
}

// The steps behind a lock are more than a connection has slots.
inline void crowdedLock(Case& it) {
  OpenTransaction owner(it);
  OpenTransaction waiter(it);
  it.wait(owner->lock({it.key(0)}));
  auto locked = waiter->lock({it.key(0)});
  std::vector<kj::Promise<pinion::Value>> gets;
  for (size_t at = 0; at < 400; at++) gets.push_back(waiter->get(it.key(0)));
  // The calls of one iteration go by their deadlines, so the waiter's must be sent first.
  it.wait(it.client.get(it.key(0)));
  owner->put(it.key(0), "new");
  owner.commit();
  KJ_ASSERT(it.wait(kj::mv(locked)).at(0) == "new");
  for (auto& get : gets) KJ_ASSERT(it.wait(kj::mv(get)) == "new");
  waiter.commit();
}

inline void freeKeys(Case& it) {
  fillOld(it, 6);
  auto all = pinion::Range::prefix(it.prefix);
  auto refuses = [&](const pinion::Range& range, uint32_t limit) {
    auto run = [&](pinion::Transaction& txn) { return txn.lockFree(range, limit); };
    return it.errorOf(it.client.transact(run)).kind == ErrorKind::INVALID_ARGUMENT;
  };
  KJ_ASSERT(refuses(all, 0) && refuses(all, 257) && refuses({"b", "a"}, 1));
  OpenTransaction owner(it);
  OpenTransaction txn(it);
  it.wait(owner->lock({it.key(0)}));
  KJ_ASSERT(it.wait(txn->lockFree({it.key(3), it.key(3)})).empty());
  txn->remove(it.key(1));
  txn->put(it.key(2), "new");
  auto first = it.wait(txn->lockFree(all));
  KJ_ASSERT(first.size() == 1 && first[0].key == it.key(3) && first[0].value == "old");
  txn->remove(it.key(4));
  auto rest = it.wait(txn->lockFree(all, 256));
  KJ_ASSERT(rest.size() == 1 && rest[0].key == it.key(5));
  KJ_ASSERT(it.errorOf(owner->lock({it.key(3)}, 0 * kj::SECONDS)).kind == ErrorKind::LOCK_HELD);
  txn.commit();
}

// Returns how many jobs it has done when it finds no free one.
inline kj::Promise<size_t> consume(Case& it) {
  auto worked = it.client.transact([&it](pinion::Transaction& txn) {
    auto taken = txn.lockFree(pinion::Range::prefix(it.prefix));
    return taken.then([&txn](const std::vector<pinion::Pair>& jobs) {
      for (const auto& job : jobs) txn.remove(job.key);
      return jobs.size();
    });
  });
  return worked.then([&it](size_t count) -> kj::Promise<size_t> {
    if (count == 0) return count;
    return consume(it).then([count](size_t later) { return count + later; });
  });
}

inline void jobQueue(Case& it) {
  fillOld(it, 20);
  std::vector<kj::Promise<size_t>> consumers;
  while (consumers.size() < 4) consumers.push_back(consume(it).eagerlyEvaluate(nullptr));
  size_t done = 0;
  for (auto& consumer : consumers) done += it.wait(kj::mv(consumer));
  KJ_ASSERT(done == 20, done);
}
