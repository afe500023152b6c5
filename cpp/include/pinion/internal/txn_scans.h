// The scans of transactional keys: of a snapshot, and within a transaction.
#pragma once

#include "../cursor.h"
#include "reads.h"
#include "session.h"

namespace pinion::internal {

// The first page takes the snapshot. The later ones name it, so any store serves them.
class SnapshotScanSource final : public Source<VersionedPair> {
 public:
  SnapshotScanSource(std::shared_ptr<Dispatcher> dispatcher, kj::Duration timeout, PageQuery query)
      : dispatcher(kj::mv(dispatcher)), timeout(timeout), query(kj::mv(query)) {}

  kj::Promise<void> fetch() override {
    return kj::evalNow([this] { return readPage(); });
  }

 private:
  kj::Promise<void> readPage() {
    query.check();
    hasEnded = isEmpty(query.rest);
    if (hasEnded) return kj::READY_NOW;
    auto send = [this](Connection& to, const Plan& plan) {
      origin.checkAndNote(to, ErrorKind::FAILED);
      auto request = to.txn().scanRequest(plan.sizeHint());
      request.initHeader().setTimeoutMs(plan.timeoutMs());
      request.setReadTs(readTs);
      query.write(request);
      return request.send().dropPipeline();
    };
    auto read = [this](pinion_txn::ScanAnswer::Reader answer) {
      Page page = query.read(answer);
      origin.fix();
      readTs = page.readTs;
      hasEnded = query.pass(page);
      items = std::move(page.pairs);
    };
    Plan plan{Lane::READS, Effect::READ, Deadline(timeout), query.bytes()};
    return dispatcher->call<void>(plan, send, read);
  }

  std::shared_ptr<Dispatcher> dispatcher;
  kj::Duration timeout;
  PageQuery query;
  Timestamp readTs = 0;
  Origin origin;
};

// The store gets a transaction's changes only with the commit, so this merges them into the pages.
class TransactionScanSource final : public Source<VersionedPair> {
 public:
  TransactionScanSource(std::weak_ptr<Session> session, std::shared_ptr<Reads> reads,
                        PageQuery query, const Changes& changes)
      : session(kj::mv(session)), reads(kj::mv(reads)), query(kj::mv(query)) {
    const Range& range = this->query.rest;
    auto change = changes.lower_bound(range.start);
    for (; change != changes.end() && contains(range, change->first); ++change) {
      auto& value = own.emplace_hint(own.end(), change->first, std::nullopt)->second;
      if (change->second) value = this->query.options.keysOnly ? "" : *change->second;
    }
  }

  kj::Promise<void> fetch() override {
    auto page = track(reads, kj::evalNow([this] { return readPage(); }));
    return page.then([this](Page page) {
      hasEnded = query.pass(page);
      items = merge(std::move(page.pairs));
    });
  }

 private:
  kj::Promise<Page> readPage() {
    reads->checkOpen();
    query.check();
    if (isEmpty(query.rest)) return Page{};
    return session.lock()->scan(query);
  }

  // Applies the own changes that the scan has passed.
  std::vector<VersionedPair> merge(std::vector<VersionedPair> pairs) {
    if (own.empty()) return pairs;
    auto isChanged = [this](const VersionedPair& pair) { return own.count(pair.key) > 0; };
    pairs.erase(std::remove_if(pairs.begin(), pairs.end(), isChanged), pairs.end());
    bool isReverse = query.options.reverse;
    while (!own.empty()) {
      auto next = isReverse ? std::prev(own.end()) : own.begin();
      if (!hasEnded && contains(query.rest, next->first)) break;
      if (const auto& value = next->second) {
        pairs.push_back({next->first, std::string(value->view())});
      }
      own.erase(next);
    }
    std::sort(pairs.begin(), pairs.end(), [isReverse](const auto& one, const auto& other) {
      return isReverse ? one.key > other.key : one.key < other.key;
    });
    return pairs;
  }

  // A scan that outlives its try must not keep the transaction open.
  std::weak_ptr<Session> session;
  std::shared_ptr<Reads> reads;
  PageQuery query;
  // The changes in the rest of the range, as they were when the scan began.
  Changes own;
};

}  // namespace pinion::internal
