// The versions of transactional keys, and the conditions on them.
#pragma once

#include "types.h"

#include <cstdint>
#include <utility>

namespace pinion {

namespace internal {
class Session;
}

// Orders commits and snapshots.
using Timestamp = uint64_t;

// The value of a transactional key, with its version.
struct Versioned {
  Value value;
  // The timestamp of the key's last change, for `Condition::unchangedSince`. It is 0 if the store
  // knows of no change, and for a transaction's own change.
  Timestamp version = 0;
};

struct VersionedPair {
  std::string key;
  std::string value;
  // As in `Versioned`.
  Timestamp version = 0;
};

// The changes of transactional keys that have one commit timestamp, as whole transactions.
struct Commit {
  Timestamp timestamp = 0;
  std::vector<Event> events;
};

// What must hold of a key's newest committed version. Otherwise the commit changes nothing, and
// fails with the kind `FAILED` and the code "conditionFailed".
class Condition {
 public:
  static Condition exists() { return {Kind::EXISTS, "", 0}; }
  static Condition absent() { return {Kind::ABSENT, "", 0}; }
  static Condition equals(std::string value) { return {Kind::EQUALS, std::move(value), 0}; }
  static Condition unchangedSince(Timestamp since) { return {Kind::UNCHANGED_SINCE, "", since}; }

 private:
  friend class internal::Session;

  enum class Kind { EXISTS, ABSENT, EQUALS, UNCHANGED_SINCE };

  Condition(Kind kind, std::string value, Timestamp since)
      : kind(kind), value(std::move(value)), since(since) {}

  Kind kind;
  std::string value;
  Timestamp since;
};

}  // namespace pinion
