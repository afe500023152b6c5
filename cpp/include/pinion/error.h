// The client's errors.
//
// A promise can only carry a `kj::Exception`, and no subclass of it. So the exception's description
// holds the error as "pinion: KIND: MESSAGE" or "pinion: KIND/CODE: MESSAGE".
#pragma once

#include <kj/exception.h>

#include <array>
#include <optional>
#include <string>
#include <string_view>

namespace pinion {

// Nothing was changed, unless the kind says otherwise. Later releases may add kinds.
enum class ErrorKind {
  // A write or a commit may or may not take effect. The client has not sent it again.
  UNDETERMINED,
  // No store could be reached in time, or the stores were busy or found no leader. With the
  // code "serverBusy", an overloaded store has refused a transaction.
  UNAVAILABLE,
  TIMED_OUT,
  // Other transactions were in the way until the deadline.
  CONFLICT,
  INVALID_ARGUMENT,
  // A key, a value or a transaction exceeds its limit.
  TOO_LARGE,
  PERMISSION_DENIED,
  // The folder of certificates is wrong, or no store agrees on TLS.
  TLS,
  // A watch is too far behind. Begin a new one, and scan the range again.
  WATCH_LOST,
  // A store's disk is full, or a quota is exceeded.
  DISK_FULL,
  // The client was destroyed, or the transaction has ended, before the call ended.
  CLOSED,
  // Any other failure, such as damaged data or a malformed answer. With the code "conditionFailed",
  // a condition of a transaction does not hold.
  FAILED,
  // A transaction's function has dropped the promise of a read, so nothing was committed.
  CANCELLED,
  // The limit for the wait of a transaction's `lock` has passed. The transaction goes on.
  LOCK_HELD,
};

struct Error {
  ErrorKind kind;
  // For people.
  std::string message;
  // Which case of its kind the error is, such as "keyTooLarge". Most errors have no code.
  std::string code{};
  // The name of the exceeded quota, if one has refused the write.
  std::string quota{};
};

// Returns the client's error that an exception carries, or nothing for any other exception.
std::optional<Error> errorOf(const kj::Exception& exception);

namespace internal {

inline constexpr std::string_view ERROR_PREFIX = "pinion: ";
// In the order of `ErrorKind`.
inline constexpr std::array<std::string_view, 14> KIND_NAMES = {
    "undetermined", "unavailable", "timedOut", "conflict", "invalidArgument", "tooLarge",
    "permissionDenied", "tls", "watchLost", "diskFull", "closed", "failed", "cancelled",
    "lockHeld"};

inline std::string_view descriptionOf(const kj::Exception& exception) {
  return {exception.getDescription().cStr(), exception.getDescription().size()};
}

inline bool startsWith(std::string_view text, std::string_view start) {
  return text.substr(0, start.size()) == start;
}

inline bool endsWith(std::string_view text, std::string_view end) {
  return text.size() >= end.size() && text.substr(text.size() - end.size()) == end;
}

// Whether a text can be a part of the head of an exception's description.
inline bool isWord(const std::string& text) {
  return !text.empty() && text.find_first_of(":/") == std::string::npos;
}

// Removes the first part of such a head, and returns it.
inline std::string_view takeWord(std::string_view& head) {
  std::string_view word = head.substr(0, head.find('/'));
  head.remove_prefix(word.size() + (word.size() < head.size() ? 1 : 0));
  return word;
}

// The type is never `DISCONNECTED`, which tells code that is written for KJ to repeat the call.
inline kj::Exception toException(const Error& error) {
  std::string text(ERROR_PREFIX);
  text += KIND_NAMES.at(static_cast<size_t>(error.kind));
  if (isWord(error.code)) {
    text += "/" + error.code;
    if (isWord(error.quota)) text += "/" + error.quota;
  }
  text += ": " + error.message;
  bool isLoad = error.kind == ErrorKind::UNAVAILABLE || error.kind == ErrorKind::TIMED_OUT;
  auto type = isLoad ? kj::Exception::Type::OVERLOADED : kj::Exception::Type::FAILED;
  return {type, __FILE__, __LINE__, kj::heapString(text.data(), text.size())};
}

[[noreturn]] inline void fail(ErrorKind kind, const std::string& message) {
  kj::throwFatalException(toException({kind, message}));
}

}  // namespace internal

inline std::optional<Error> errorOf(const kj::Exception& exception) {
  std::string_view text = internal::descriptionOf(exception);
  if (!internal::startsWith(text, internal::ERROR_PREFIX)) return std::nullopt;
  text.remove_prefix(internal::ERROR_PREFIX.size());
  size_t colon = text.find(": ");
  if (colon == std::string_view::npos) return std::nullopt;
  std::string_view head = text.substr(0, colon);
  std::string_view name = internal::takeWord(head);
  std::string code(internal::takeWord(head));
  std::string message(text.substr(colon + 2));
  for (size_t kind = 0; kind < internal::KIND_NAMES.size(); kind++) {
    if (name != internal::KIND_NAMES.at(kind)) continue;
    return Error{static_cast<ErrorKind>(kind), message, code, std::string(head)};
  }
  return std::nullopt;
}

}  // namespace pinion
