// The reads of one try of a transaction, whose promises may outlive the try.
#pragma once

#include "../error.h"

#include <kj/async.h>

#include <memory>

namespace pinion::internal {

struct Reads {
  size_t pending = 0;
  // The first error that the function was given, other than `LOCK_HELD`.
  std::optional<kj::Exception> failure;
  // A promise was destroyed before its result was taken, so the steps after it have not run.
  bool hasDropped = false;
  bool hasTryEnded = false;

  void checkOpen() const {
    if (hasTryEnded) fail(ErrorKind::CLOSED, "the transaction has ended");
  }
};

// KJ runs these steps together with the caller's next one, which may use the transaction.
template <typename Result>
kj::Promise<Result> track(const std::shared_ptr<Reads>& reads, kj::Promise<Result> read) {
  reads->pending++;
  auto isTaken = std::make_shared<bool>(false);
  auto checked = read.then(
      [reads, isTaken](Result result) {
        *isTaken = true;
        reads->checkOpen();
        return result;
      },
      [reads, isTaken](kj::Exception&& exception) -> Result {
        *isTaken = true;
        auto error = errorOf(exception);
        bool goesOn = error && error->kind == ErrorKind::LOCK_HELD;
        if (!reads->failure && !goesOn) reads->failure.emplace(exception);
        kj::throwFatalException(kj::mv(exception));
      });
  return checked.attach(kj::defer([reads, isTaken] {
    reads->pending--;
    if (!*isTaken) reads->hasDropped = true;
  }));
}

}  // namespace pinion::internal
