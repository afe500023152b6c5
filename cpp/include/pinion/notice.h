// What a client reports to `Options::onNotice`.
#pragma once

#include <string>

namespace pinion {

// A notice never contains a key, a value or a token.
struct Notice {
  // Later releases may add kinds.
  enum class Kind {
    // The client has replaced a connection that has failed.
    FAILOVER,
    // The client has left a working connection for a store that it prefers.
    MOVED,
    // The client has followed another cluster, as `Options::followReplacedCluster` allows.
    CLUSTER_CHANGED,
    // A write or a commit has failed with `UNDETERMINED`.
    UNDETERMINED,
  };

  Kind kind;
  // For people.
  std::string message;
  // The IP address and port of the new store, or of the store that got the write.
  std::string address{};
};

}  // namespace pinion
