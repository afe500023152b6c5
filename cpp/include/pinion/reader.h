// The reads that snapshots and transactions have in common.
#pragma once

#include "cursor.h"

#include <kj/async.h>

namespace pinion {

// Reads transactional keys: a `Snapshot` or a `Transaction`.
class Reader {
 public:
  virtual ~Reader() = default;

  [[nodiscard]] kj::Promise<Value> get(const std::string& key) {
    return getMany({key}).then([](Values values) { return std::move(values.front()); });
  }

  // Reads up to 256 keys in one round trip, and returns their values in the same order.
  [[nodiscard]] virtual kj::Promise<Values> getMany(std::vector<std::string> keys) = 0;

  // Like `getMany`, and also returns the version of each key.
  [[nodiscard]] virtual kj::Promise<std::vector<Versioned>> getVersioned(
      std::vector<std::string> keys) = 0;

  // Reads a range page by page.
  TxnScan scan(Range range, ScanOptions options = {}) {
    return TxnScan(beginScan(std::move(range), options));
  }

 private:
  virtual std::shared_ptr<internal::Source<VersionedPair>> beginScan(Range range,
                                                                     ScanOptions options) = 0;
};

}  // namespace pinion
