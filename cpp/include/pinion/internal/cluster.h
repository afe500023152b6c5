// The cluster that a client belongs to.
#pragma once

#include "../types.h"
#include "connection.h"
#include "deadline.h"

#include <charconv>

namespace pinion::internal {

inline constexpr const char* CLUSTER_NOT_MATCH = "clusterNotMatch";

// Fails if something that has begun in an earlier cluster would go on at this connection. A
// `generation` of 0 has not begun.
inline void checkGeneration(uint64_t generation, const Connection& to, ErrorKind kind) {
  if (generation == 0 || generation == to.generation()) return;
  Error error{kind, "the client has followed another cluster: begin again", CLUSTER_NOT_MATCH};
  kj::throwFatalException(toException(error));
}

// Keeps a scan or a watch in the cluster that has first answered it.
class Origin {
 public:
  // Needs each connection that gets a request.
  void checkAndNote(const Connection& to, ErrorKind kind) {
    checkGeneration(fixed, to, kind);
    asked = to.generation();
  }

  // The latest request has got its answer.
  void fix() { fixed = asked; }
  void fixAt(uint64_t generation) { fixed = generation; }

 private:
  uint64_t asked = 0;
  uint64_t fixed = 0;
};

class Cluster {
 public:
  // Without a given id, the first store that names its cluster decides.
  explicit Cluster(const Options& options) : follows(options.followReplacedCluster) {
    const std::string& givenId = options.clusterId;
    if (givenId.empty()) return;
    if (follows) {
      fail(ErrorKind::INVALID_ARGUMENT, "set only one of clusterId and followReplacedCluster");
    }
    uint64_t number = 0;
    const char* end = givenId.data() + givenId.size();
    if (givenId.size() != DIGITS || std::from_chars(givenId.data(), end, number, 16).ptr != end) {
      fail(ErrorKind::INVALID_ARGUMENT, "clusterId must be 16 hexadecimal digits");
    }
    id = number;
  }

  bool isFixed() const { return !follows; }

  // Counts the clusters that the client has belonged to, from 1.
  uint64_t generation() const { return count; }

  std::string name() const { return nameOf(id); }

  bool accepts(const Connection& connection) const {
    if (follows && !connection.clusterId()) return true;
    return !id || id == connection.clusterId();
  }

  // The error for a connection that is not accepted.
  Error mismatch(const Connection& connection) const {
    std::string message = connection.name() + " belongs to " + nameOf(connection.clusterId());
    return {ErrorKind::FAILED, message + ", and not to " + name(), CLUSTER_NOT_MATCH};
  }

  // Takes a connection that is accepted.
  void admit(Connection& connection) {
    if (!id) id = connection.clusterId();
    outage = 0 * kj::SECONDS;
    connection.join(count, commits);
  }

  // Forgets the present cluster, so that the next connection decides.
  void forget() {
    id.reset();
    count++;
    commits = std::make_shared<Commits>();
  }

  // Notes a failed attempt to connect, and returns for how long the cluster has been out of reach.
  // The time in which the client does not try says nothing about the cluster, and does not count.
  kj::Duration noteOutage(kj::TimePoint began) {
    if (outage > 0 * kj::SECONDS) outage += std::min(began - failedAt, GAP_MAX);
    failedAt = now();
    outage += failedAt - began;
    return outage;
  }

 private:
  static constexpr size_t DIGITS = 16;
  // Above the longest pause between two attempts.
  static constexpr kj::Duration GAP_MAX = 500 * kj::MILLISECONDS;

  static std::string nameOf(std::optional<uint64_t> id) {
    if (!id) return "an unknown cluster";
    std::string digits = kj::str(kj::hex(*id)).cStr();
    return "the cluster " + std::string(DIGITS - digits.size(), '0') + digits;
  }

  bool follows;
  std::optional<uint64_t> id;
  uint64_t count = 1;
  std::shared_ptr<Commits> commits = std::make_shared<Commits>();
  kj::Duration outage = 0 * kj::SECONDS;
  kj::TimePoint failedAt = now();
};

}  // namespace pinion::internal
