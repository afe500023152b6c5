// The result of `Client::estimate`.
#pragma once

#include <cstdint>

namespace pinion {

// About how much one replica of a range holds.
struct Usage {
  // Includes past versions and deleted values until a compaction removes them.
  uint64_t bytes = 0;
  uint64_t keys = 0;
  // False if no replica has answered for a part of the range, which then counts as empty.
  bool isComplete = true;
};

}  // namespace pinion
