// The transactional keys at one timestamp.
#pragma once

#include "internal/snapshot_reads.h"
#include "internal/txn_scans.h"
#include "reader.h"

namespace pinion {

// A snapshot from `Client::takeSnapshot` or `Client::holdSnapshot`. Each read has the client's
// timeout. Copies and scans share the hold, which ends with the last of them.
class Snapshot final : public Reader {
 public:
  Timestamp timestamp() const { return point.readTs; }

  [[nodiscard]] kj::Promise<Values> getMany(std::vector<std::string> keys) override {
    return read<Value>(std::move(keys));
  }

  [[nodiscard]] kj::Promise<std::vector<Versioned>> getVersioned(
      std::vector<std::string> keys) override {
    return read<Versioned>(std::move(keys));
  }

  // Ends its hold, if it has one. After an error, the hold ends by itself within a minute.
  [[nodiscard]] kj::Promise<void> release() {
    if (!hold) return kj::READY_NOW;
    return hold->release(internal::Deadline(timeout)).attach(std::shared_ptr(dispatcher));
  }

 private:
  friend class Client;

  Snapshot(std::shared_ptr<internal::Dispatcher> dispatcher, kj::Duration timeout,
           internal::ReadPoint point, std::shared_ptr<internal::Hold> hold = {})
      : dispatcher(std::move(dispatcher)), timeout(timeout), point(point), hold(std::move(hold)) {}

  std::shared_ptr<internal::Source<VersionedPair>> beginScan(Range range,
                                                             ScanOptions options) override {
    using Source = internal::SnapshotScanSource;
    internal::PageQuery query{std::move(range), options};
    return std::make_shared<Source>(dispatcher, timeout, std::move(query), point, hold);
  }

  template <typename Item>
  kj::Promise<std::vector<Item>> read(std::vector<std::string> keys) {
    return internal::readSnapshot<Item>(*dispatcher, internal::Deadline(timeout), std::move(keys),
                                        point);
  }

  std::shared_ptr<internal::Dispatcher> dispatcher;
  kj::Duration timeout;
  internal::ReadPoint point;
  std::shared_ptr<internal::Hold> hold;
};

}  // namespace pinion
