// One call of `Transaction::lockFree`.
//
// A store passes the keys that the transaction has written, but gets its changes only with the
// commit. So this drops such keys from the answer, and asks again. The store then passes them as
// locked.
#pragma once

#include "open_scans.h"
#include "reads.h"
#include "session.h"

namespace pinion::internal {

class FreeKeys {
 public:
  static constexpr uint32_t LIMIT_MAX = 256;

  FreeKeys(std::weak_ptr<Session> session, std::shared_ptr<Reads> reads, Range range,
           const Changes& changes, std::shared_ptr<OpenScans> scans)
      : session(kj::mv(session)),
        reads(kj::mv(reads)),
        range(kj::mv(range)),
        changes(changes),
        scans(kj::mv(scans)),
        number(this->scans->begin()) {}

  FreeKeys(const FreeKeys&) = delete;
  FreeKeys& operator=(const FreeKeys&) = delete;
  ~FreeKeys() { scans->end(number); }

  // Locks up to so many further keys, and returns them with the earlier ones.
  kj::Promise<std::vector<Pair>> lock(uint32_t wanted) {
    reads->checkOpen();
    checkOrder(range);
    if (isEmpty(range)) return std::vector<Pair>();
    auto locked = session.lock()->lockFree({range, {false, false, wanted}});
    return locked.then([this, wanted](Page page) -> kj::Promise<std::vector<Pair>> {
      reads->checkOpen();
      uint32_t dropped = 0;
      for (VersionedPair& pair : page.pairs) {
        if (wasChanged(pair.key)) {
          dropped++;
        } else {
          pairs.push_back({std::move(pair.key), std::move(pair.value)});
        }
      }
      if (dropped == 0 || page.pairs.size() < wanted) return std::move(pairs);
      return lock(dropped);
    });
  }

 private:
  // Whether the transaction had changed a key before this call.
  bool wasChanged(const std::string& key) const {
    auto change = changes.find(key);
    return change != changes.end() && scans->seenBy(number, *change) != nullptr;
  }

  // A promise that outlives its try must not keep the transaction open.
  std::weak_ptr<Session> session;
  std::shared_ptr<Reads> reads;
  Range range;
  // It is valid while `reads` is open.
  const Changes& changes;
  std::shared_ptr<OpenScans> scans;
  uint64_t number;
  std::vector<Pair> pairs;
};

}  // namespace pinion::internal
