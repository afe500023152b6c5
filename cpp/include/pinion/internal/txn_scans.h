// The scans of transactional keys: of a snapshot, and within a transaction.
#pragma once

#include "../cursor.h"
#include "hold.h"
#include "open_scans.h"
#include "reads.h"
#include "session.h"

namespace pinion::internal {

// The first page takes the snapshot, unless one is given. The later ones name it, so any store
// serves them.
class SnapshotScanSource final : public Source<VersionedPair> {
 public:
  SnapshotScanSource(std::shared_ptr<Dispatcher> dispatcher, kj::Duration timeout, PageQuery query,
                     ReadPoint point = {}, std::shared_ptr<Hold> hold = {})
      : dispatcher(kj::mv(dispatcher)),
        timeout(timeout),
        query(kj::mv(query)),
        readTs(point.readTs),
        hold(kj::mv(hold)) {
    origin.fixAt(point.generation);
  }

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
    Plan plan{TrafficClass::READS, Effect::READ, Deadline(timeout), query.bytes()};
    return dispatcher->call<void>(plan, send, read);
  }

  std::shared_ptr<Dispatcher> dispatcher;
  kj::Duration timeout;
  PageQuery query;
  Timestamp readTs;
  // A scan may outlive its `Snapshot`.
  std::shared_ptr<Hold> hold;
  Origin origin;
};

// The store gets a transaction's changes only with the commit, so this merges them into the pages.
class TransactionScanSource final : public Source<VersionedPair> {
 public:
  TransactionScanSource(std::weak_ptr<Session> session, std::shared_ptr<Reads> reads,
                        PageQuery query, const Changes& changes, std::shared_ptr<OpenScans> scans)
      : session(kj::mv(session)),
        reads(kj::mv(reads)),
        query(kj::mv(query)),
        changes(changes),
        scans(kj::mv(scans)),
        number(this->scans->begin()) {}

  ~TransactionScanSource() noexcept(false) override { scans->end(number); }

  kj::Promise<void> fetch() override {
    return kj::evalNow([this] { return readPage(); }).then([this](Page page) {
      reads->checkOpen();
      Range passed = query.rest;
      hasEnded = query.pass(page);
      if (!hasEnded) (query.options.reverse ? passed.start : passed.end) = page.resumeKey;
      items = merge(std::move(page.pairs), passed);
      if (hasEnded) scans->end(number);
    });
  }

  // A page may arrive before the caller takes it, so the step is `next` and not the fetch.
  kj::Promise<std::vector<VersionedPair>> handOut(
      kj::Promise<std::vector<VersionedPair>> next) override {
    return track(reads, kj::mv(next));
  }

 private:
  kj::Promise<Page> readPage() {
    reads->checkOpen();
    query.check();
    if (isEmpty(query.rest)) return Page{};
    return session.lock()->scan(query);
  }

  // Applies the changes in the page's part of the range, as they were when the scan began.
  std::vector<VersionedPair> merge(std::vector<VersionedPair> pairs, const Range& passed) const {
    auto change = changes.lower_bound(passed.start);
    if (change == changes.end() || !contains(passed, change->first)) return pairs;
    auto isChanged = [this](const VersionedPair& pair) {
      auto own = changes.find(pair.key);
      return own != changes.end() && scans->seenBy(number, *own) != nullptr;
    };
    pairs.erase(std::remove_if(pairs.begin(), pairs.end(), isChanged), pairs.end());
    for (; change != changes.end() && contains(passed, change->first); ++change) {
      const auto* value = scans->seenBy(number, *change);
      if (value == nullptr || !*value) continue;
      std::string_view bytes = query.options.keysOnly ? "" : (*value)->view();
      pairs.push_back({change->first, std::string(bytes)});
    }
    bool isReverse = query.options.reverse;
    std::sort(pairs.begin(), pairs.end(), [isReverse](const auto& one, const auto& other) {
      return isReverse ? one.key > other.key : one.key < other.key;
    });
    return pairs;
  }

  // A scan that outlives its try must not keep the transaction open.
  std::weak_ptr<Session> session;
  std::shared_ptr<Reads> reads;
  PageQuery query;
  // It is valid while `reads` is open.
  const Changes& changes;
  std::shared_ptr<OpenScans> scans;
  uint64_t number;
};

}  // namespace pinion::internal
