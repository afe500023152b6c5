// The rules for failed calls: whether a write may be done, whether to repeat the call, and whether
// to leave the store. They follow the tables of errors in docs/clients/your-own.md.
#pragma once

#include "../error.h"
#include "pinion.capnp.h"
#include "version.h"

#include <kj/time.h>

#include <algorithm>
#include <type_traits>

namespace pinion::internal {

// What a call changes. The meaning of its errors depends on that.
enum class Effect { READ, RAW_WRITE, COMMIT };

struct Failure {
  Error error;
  // Nothing was changed, and the same call may succeed.
  bool mayRepeat = false;
  // The store is stopping or may be cut off from the others, so later calls go to the next one.
  bool leavesStore = false;
  // Above zero if the store is busy.
  kj::Duration retryAfter = 0 * kj::SECONDS;
  // The store finds no leader, which may be true of all stores.
  bool isLeaderless = false;
  // The whole pause that a `serverBusy` without a code asks for.
  kj::Duration askedPause = 0 * kj::SECONDS;
};

// The library puts this before the reason of an exception or an `Abort` of the store.
inline constexpr std::string_view REMOTE = "remote exception: ";
inline constexpr std::string_view ROLLED_BACK = "rolledBack";
inline constexpr uint32_t RETRY_AFTER_MS_MAX = 1000;

inline std::string toString(capnp::Text::Reader text) { return {text.cStr(), text.size()}; }

// The failure of a call that was sent, and whose outcome is unknown.
inline Failure unanswered(Error cause, Effect effect) {
  if (effect == Effect::READ) {
    bool mayRepeat = cause.kind == ErrorKind::UNAVAILABLE || cause.kind == ErrorKind::TIMED_OUT;
    return {std::move(cause), mayRepeat, mayRepeat};
  }
  std::string what = effect == Effect::COMMIT ? "the commit" : "the write";
  cause.kind = ErrorKind::UNDETERMINED;
  cause.message = what + " may or may not take effect: " + cause.message;
  return {std::move(cause), false, true};
}

// Forms a sentence from the store's phrase for what is too large, such as "a key's bytes".
inline std::string sizeMessage(const std::string& what, uint64_t got, uint64_t limit) {
  constexpr std::string_view PREFIX = "the bytes of ";
  std::string subject = what.substr(0, what.find(" ("));
  std::string count = std::to_string(got);
  std::string size = subject + " is " + count;
  kj::StringPtr text = subject.c_str();
  if (text.endsWith("'s bytes")) {
    std::string owner = subject.substr(0, subject.rfind('\''));
    size = "the " + owner.substr(text.startsWith("a ") ? 2 : 0) + " has " + count + " bytes";
  } else if (text.startsWith(PREFIX.data())) {
    size = "the size of " + subject.substr(PREFIX.size()) + " is " + count + " bytes";
  }
  return size + "; the limit is " + std::to_string(limit) + what.substr(subject.size());
}

inline Failure failureOf(::Error::Reader refusal, Effect effect) {
  auto error = [&](ErrorKind kind) {
    return Error{kind, toString(refusal.getMessage()), toString(refusal.getCode())};
  };
  switch (refusal.which()) {
    case ::Error::SERVER_BUSY: {
      uint32_t afterMs = refusal.getServerBusy().getRetryAfterMs();
      Failure busy{error(ErrorKind::UNAVAILABLE), true};
      busy.retryAfter = std::clamp<uint32_t>(afterMs, 1, RETRY_AFTER_MS_MAX) * kj::MILLISECONDS;
      if (busy.error.code.empty()) busy.askedPause = afterMs * kj::MILLISECONDS;
      return busy;
    }
    case ::Error::NOT_LEADER:
      return {error(ErrorKind::UNAVAILABLE), true, true, 0 * kj::SECONDS, true};
    case ::Error::SHUTTING_DOWN:
      return {error(ErrorKind::UNAVAILABLE), true, true};
    case ::Error::EPOCH_NOT_MATCH:
    case ::Error::KEY_NOT_IN_REGION:
    case ::Error::REGION_NOT_FOUND:
    case ::Error::STALE_COMMAND:
    case ::Error::STORE_NOT_MATCH:
      return {error(ErrorKind::UNAVAILABLE), true};
    case ::Error::BATCH_SPANS_REGIONS:
    case ::Error::INVALID_ARGUMENT:
      return {error(ErrorKind::INVALID_ARGUMENT)};
    case ::Error::TOO_LARGE: {
      Error large = error(ErrorKind::TOO_LARGE);
      auto sizes = refusal.getTooLarge();
      large.message = sizeMessage(large.message, sizes.getGot(), sizes.getLimit());
      return {std::move(large)};
    }
    case ::Error::DISK_FULL: {
      Error full = error(ErrorKind::DISK_FULL);
      full.quota = toString(refusal.getQuota());
      return {std::move(full)};
    }
    case ::Error::CLUSTER_NOT_MATCH:
      return {error(ErrorKind::FAILED)};
    case ::Error::TIMED_OUT:
      if (effect == Effect::COMMIT) return {error(ErrorKind::TIMED_OUT), false, true};
      return unanswered(error(ErrorKind::TIMED_OUT), effect);
    case ::Error::UNDETERMINED:
      return unanswered(error(ErrorKind::UNAVAILABLE), effect);
    default:
      return unanswered(error(ErrorKind::FAILED), effect);
  }
}

inline Failure failureOf(pinion_txn::Error::Reader refusal, Effect effect) {
  using Refusal = pinion_txn::Error;
  auto error = [&](ErrorKind kind) {
    return Error{kind, toString(refusal.getMessage()), toString(refusal.getCode())};
  };
  switch (refusal.which()) {
    case Refusal::STORE: {
      Failure failure = failureOf(refusal.getStore(), effect);
      bool isDefinite = failure.error.kind != ErrorKind::UNDETERMINED;
      if (isDefinite && refusal.getRetryable()) failure.error.kind = ErrorKind::UNAVAILABLE;
      return failure;
    }
    case Refusal::LOCKED:
      if (refusal.getCode() == "waitLimit") return {error(ErrorKind::LOCK_HELD)};
      return {error(ErrorKind::CONFLICT), true};
    case Refusal::CONFLICT:
    case Refusal::DEADLOCK:
    case Refusal::REFRESH_FAILED:
      return {error(ErrorKind::CONFLICT), true};
    case Refusal::ROLLED_BACK:
      return {{ErrorKind::CONFLICT, "the transaction is rolled back", std::string(ROLLED_BACK)}};
    case Refusal::TOO_LARGE:
      return {error(ErrorKind::TOO_LARGE)};
    case Refusal::CONDITION_FAILED:
      return {{ErrorKind::FAILED, toString(refusal.getMessage()), "conditionFailed"}};
    case Refusal::FROM_FUTURE:
      return {{ErrorKind::FAILED, toString(refusal.getMessage()), "fromFuture"}};
    case Refusal::COMMIT_TS_TOO_LOW:
    case Refusal::LEASE_ENDED:
    case Refusal::LEASE_FOREIGN:
    case Refusal::LOCK_NOT_FOUND:
    case Refusal::NOT_A_NUMBER:
    case Refusal::OUT_OF_BOUNDS:
      return {error(refusal.getRetryable() ? ErrorKind::UNAVAILABLE : ErrorKind::FAILED)};
    case Refusal::TOO_OLD: {
      ErrorKind kind = refusal.getRetryable() ? ErrorKind::UNAVAILABLE : ErrorKind::FAILED;
      return {{kind, toString(refusal.getMessage()), "tooOld"}};
    }
    default:
      return unanswered(error(ErrorKind::FAILED), effect);
  }
}

// Converts the member `error` of an answer.
template <typename Answer>
Failure failureIn(const Answer& answer, Effect effect) {
  Failure failure = failureOf(answer.getError(), effect);
  if constexpr (std::is_base_of_v<pinion_watch::NextAnswer::Reader, Answer>) {
    // The versions after the watch's mark are removed.
    if (answer.getError().isTooOld()) failure.error.kind = ErrorKind::WATCH_LOST;
  }
  return failure;
}

inline bool isDenial(const kj::Exception& exception) {
  return startsWith(descriptionOf(exception), std::string(REMOTE) + "permission denied: ");
}

// Converts an exception of the store, of the connection, or of reading an answer.
inline Failure failureOf(const kj::Exception& exception, Effect effect, const std::string& store) {
  if (auto own = errorOf(exception)) return {*own};
  std::string_view reason = descriptionOf(exception);
  bool isRemote = startsWith(reason, REMOTE);
  if (isRemote) reason.remove_prefix(REMOTE.size());
  std::string message = store + ": " + std::string(reason);
  if (isDenial(exception)) return {{ErrorKind::PERMISSION_DENIED, message}};
  switch (exception.getType()) {
    case kj::Exception::Type::DISCONNECTED:
      if (isRemote && reason == "the store is stopping; unanswered calls were not executed") {
        return {{ErrorKind::UNAVAILABLE, message}, true, true};
      }
      return unanswered({ErrorKind::UNAVAILABLE, message}, effect);
    case kj::Exception::Type::OVERLOADED:
      if (!isRemote) return unanswered({ErrorKind::UNAVAILABLE, message}, effect);
      return {{ErrorKind::UNAVAILABLE, message}, true, endsWith(reason, "connect again")};
    case kj::Exception::Type::UNIMPLEMENTED:
      if (!isRemote) break;
      return {{ErrorKind::FAILED, tooOld(message)}};
    default:
      break;
  }
  return unanswered({ErrorKind::FAILED, message}, effect);
}

}  // namespace pinion::internal
