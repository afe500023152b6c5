// Checks of ranges.
#pragma once

#include "../error.h"
#include "../types.h"

namespace pinion::internal {

inline void checkOrder(const Range& range) {
  if (!range.end.empty() && range.start > range.end) {
    fail(ErrorKind::INVALID_ARGUMENT, "a range's start must not be after its end");
  }
}

inline bool isEmpty(const Range& range) { return !range.end.empty() && range.start >= range.end; }

inline bool contains(const Range& range, const std::string& key) {
  return key >= range.start && (range.end.empty() || key < range.end);
}

}  // namespace pinion::internal
