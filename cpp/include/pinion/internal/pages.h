// The pages of a transactional scan, for snapshots and transactions alike.
#pragma once

#include "../versions.h"
#include "call.h"
#include "ranges.h"

namespace pinion::internal {

struct Page {
  std::vector<VersionedPair> pairs;
  // Where the range goes on. It is empty at the end.
  std::string resumeKey;
  Timestamp readTs = 0;
};

// The part of a scan that is still to be read.
struct PageQuery {
  Range rest;
  ScanOptions options;

  void check() const {
    checkOrder(rest);
    if (options.pagePairsMax == 0) {
      fail(ErrorKind::INVALID_ARGUMENT, "pagePairsMax must be positive");
    }
  }

  size_t bytes() const { return rest.start.size() + rest.end.size(); }

  void write(pinion_txn::ScanRequest::Builder request) const {
    request.setStart(toData(rest.start));
    request.setEnd(toData(rest.end));
    request.setLimit(options.pagePairsMax);
    request.setReverse(options.reverse);
    request.setKeysOnly(options.keysOnly);
  }

  Page read(pinion_txn::ScanAnswer::Reader answer) const {
    expect(answer.isPage());
    Page page{{}, toString(answer.getPage().getResumeKey()), answer.getReadTs()};
    for (auto pair : answer.getPage().getPairs()) {
      std::string key = toString(pair.getKey());
      expect(!key.empty());
      page.pairs.push_back({std::move(key), toString(pair.getValue()), pair.getCommitTs()});
    }
    // A scan that does not advance would never end.
    bool advances = options.reverse ? rest.end.empty() || page.resumeKey < rest.end
                                    : page.resumeKey > rest.start;
    expect(page.resumeKey.empty() || advances);
    return page;
  }

  // Moves behind a page, and returns whether the scan has ended.
  bool pass(const Page& page) {
    if (page.resumeKey.empty()) return true;
    (options.reverse ? rest.end : rest.start) = page.resumeKey;
    return isEmpty(rest);
  }
};

}  // namespace pinion::internal
