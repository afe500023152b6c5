// A store from before the last release ignores fields on which the client relies. The handshake
// refuses it, so no other code handles one.
#pragma once

#include "../error.h"

#include <charconv>
#include <string>

namespace pinion::internal {

// The last release is 0.6.0.
inline constexpr unsigned OLDEST_STORE_MINOR = 6;

inline std::string tooOld(const std::string& why) {
  return "the store is too old for this call (" + why +
         "): upgrade the stores before their clients";
}

inline void checkVersion(const std::string& store, const std::string& version) {
  unsigned minorVersion = OLDEST_STORE_MINOR;
  if (version.compare(0, 2, "0.") == 0) {
    std::from_chars(version.data() + 2, version.data() + version.size(), minorVersion);
  }
  if (minorVersion >= OLDEST_STORE_MINOR) return;
  std::string needs = "this client needs 0." + std::to_string(OLDEST_STORE_MINOR) + ".0 or later";
  fail(ErrorKind::UNAVAILABLE, tooOld(store + " has version " + version + ", and " + needs));
}

}  // namespace pinion::internal
