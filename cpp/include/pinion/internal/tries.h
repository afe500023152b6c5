// Runs a transaction's function until it commits. The function runs again only when the earlier try
// is known to have committed nothing.
#pragma once

#include "../transaction.h"

#include <kj/function.h>

namespace pinion::internal {

class Tries {
 public:
  using Function = kj::Function<kj::Promise<void>(Transaction&)>;

  static kj::Promise<void> run(std::shared_ptr<Dispatcher> dispatcher, Deadline deadline,
                               Isolation isolation, Function function) {
    auto tries = kj::heap<Tries>(kj::mv(dispatcher), deadline, isolation, kj::mv(function));
    auto ended = tries->begin();
    // The transaction frees its locks when it ends, and not only when the caller takes the result.
    return ended.attach(kj::mv(tries)).eagerlyEvaluate(nullptr);
  }

  Tries(std::shared_ptr<Dispatcher> dispatcher, Deadline deadline, Isolation isolation,
        Function function)
      : dispatcher(kj::mv(dispatcher)),
        deadline(deadline),
        isolation(isolation),
        function(kj::mv(function)) {}

 private:
  // A store that hangs takes all of a transaction's time, although others can tell the outcome.
  static constexpr kj::Duration ASK_MIN = 2 * kj::SECONDS;

  kj::Promise<void> begin() {
    auto opened = Session::open(dispatcher, deadline, isolation, generation);
    return opened.then([this](std::shared_ptr<Session> session) { return tryAt(kj::mv(session)); });
  }

  kj::Promise<void> tryAt(std::shared_ptr<Session> session) {
    generation = session->connection()->generation();
    transaction.reset(new Transaction(kj::mv(session)));
    auto ran = kj::evalNow([this] { return function(*transaction); });
    auto committed = ran.then([this] { return learnStartAndCommit(); });
    return committed.catch_([this](kj::Exception&& exception) { return retry(kj::mv(exception)); });
  }

  kj::Promise<void> learnStartAndCommit() {
    Reads& reads = *transaction->reads;
    reads.hasTryEnded = true;
    if (reads.failure) return kj::cp(*reads.failure);
    if (reads.hasDropped) {
      fail(ErrorKind::CANCELLED,
           "the transaction's function has dropped one of its reads: return that promise");
    }
    if (reads.pending > 0) {
      fail(ErrorKind::INVALID_ARGUMENT,
           "the transaction's function has ended before one of its reads: return that promise");
    }
    if (transaction->changes.empty()) {
      if (transaction->conditions.empty()) return kj::READY_NOW;
      return transaction->session->commit({}, std::move(transaction->conditions));
    }
    if (transaction->session->startTs() != 0) return commit();
    auto started = transaction->session->get<Value>({});
    return started.then([this](const Values& /*none*/) { return commit(); });
  }

  kj::Promise<void> commit() {
    std::string key = transaction->changes.begin()->first;
    auto committed = transaction->session->commit(std::move(transaction->changes),
                                                  std::move(transaction->conditions));
    return committed.catch_([this, key](kj::Exception&& exception) -> kj::Promise<void> {
      uint64_t startTs = transaction->session->startTs();
      if (!is(exception, ErrorKind::UNDETERMINED)) return kj::mv(exception);
      Opened used = transaction->session->connection();
      transaction.reset();
      if (startTs == 0) return reported(*used, kj::mv(exception));
      return findOut(used, startTs, key, kj::mv(exception));
    });
  }

  kj::Promise<void> findOut(const Opened& used, uint64_t startTs, const std::string& key,
                            kj::Exception doubt) {
    kj::Duration timeout = std::max(deadline.left(), ASK_MIN);
    auto asked = askOutcome(*dispatcher, timeout, startTs, key, generation);
    auto noted = asked.then([used](Timestamp committed) { used->noteCommit(committed); });
    return noted.catch_([this, used, doubt = kj::mv(doubt)](kj::Exception&& exception) {
      auto error = errorOf(exception);
      if (!error || error->code != ROLLED_BACK) kj::throwFatalException(reported(*used, doubt));
      fail(ErrorKind::UNAVAILABLE, "the commit was lost, and has changed nothing");
    });
  }

  // Posts the notice for an unknown outcome that reaches the caller.
  kj::Exception reported(const Connection& used, kj::Exception doubt) const {
    dispatcher->notices().postUndetermined("a commit", used.endpoint().text);
    return doubt;
  }

  kj::Promise<void> retry(kj::Exception thrown) {
    auto session = transaction ? transaction->session : nullptr;
    auto failedRead = transaction ? transaction->reads->failure : std::nullopt;
    transaction.reset();
    // The function may have made an error of its own from that of the read.
    bool isWrapped = failedRead && allowsRetry(*failedRead) && !errorOf(thrown);
    kj::Exception cause = kj::mv(isWrapped ? *failedRead : thrown);
    if (!allowsRetry(cause)) return cause;
    bool isConflict = is(cause, ErrorKind::CONFLICT);
    if (!isConflict || !session || !session->isUsable()) return beginLater(kj::mv(cause));
    // The wait for the keys may fail.
    return session->restart().then(
        [this, session] { return tryAt(session); },
        [this, cause = kj::mv(cause)](kj::Exception&& /*failure*/) { return beginLater(cause); });
  }

  kj::Promise<void> beginLater(kj::Exception cause) {
    auto start = deadline.nextTry();
    if (!start) return cause;
    return dispatcher->sleepUntil(*start).then([this] { return begin(); });
  }

  static bool allowsRetry(const kj::Exception& exception) {
    auto error = errorOf(exception);
    if (!error || error->code == Pause::SERVER_BUSY) return false;
    // Another try would have even less time for the same queue.
    if (error->code == KeyPauses::QUEUE_TOO_LONG) return false;
    return error->kind == ErrorKind::CONFLICT || error->kind == ErrorKind::UNAVAILABLE;
  }

  static bool is(const kj::Exception& exception, ErrorKind kind) {
    auto error = errorOf(exception);
    return error && error->kind == kind;
  }

  std::shared_ptr<Dispatcher> dispatcher;
  Deadline deadline;
  Isolation isolation;
  Function function;
  std::unique_ptr<Transaction> transaction;
  // Of the cluster in which the first try has begun.
  uint64_t generation = 0;
};

}  // namespace pinion::internal
