// The changes of a transaction as they were when each of its scans began.
#pragma once

#include "session.h"

#include <set>

namespace pinion::internal {

// An undo log. Scans are numbered in the order in which they begin. The first change of a key after
// a scan has begun saves the key's state under the number of the latest scan. A scan reads the
// first state whose number is not below its own, or else the present one.
class OpenScans {
 public:
  uint64_t begin() { return *open.insert(open.end(), ++latest); }

  void end(uint64_t number) {
    open.erase(number);
    if (open.empty()) saved.clear();
  }

  // Must precede each change of a key.
  void save(const Changes& changes, const std::string& key) {
    if (open.empty()) return;
    auto& states = saved[key];
    // Drops the last states if their scans have ended.
    while (!states.empty()) {
      auto last = std::prev(states.end());
      auto reader = open.upper_bound(last == states.begin() ? 0 : std::prev(last)->first);
      if (reader != open.end() && *reader <= last->first) break;
      states.erase(last);
    }
    if (!states.empty() && states.rbegin()->first >= *open.rbegin()) return;
    auto change = changes.find(key);
    State& state = states[latest];
    if (change != changes.end()) state = {true, change->second};
  }

  // Returns the change of a key that a scan sees, or null if the key had none when the scan began.
  const std::optional<Bytes>* seenBy(uint64_t number, const Changes::value_type& present) const {
    auto states = saved.find(present.first);
    if (states == saved.end()) return &present.second;
    auto state = states->second.lower_bound(number);
    if (state == states->second.end()) return &present.second;
    return state->second.isChanged ? &state->second.value : nullptr;
  }

 private:
  struct State {
    bool isChanged = false;
    std::optional<Bytes> value;
  };

  std::set<uint64_t> open;
  uint64_t latest = 0;
  std::map<std::string, std::map<uint64_t, State>> saved;
};

}  // namespace pinion::internal
