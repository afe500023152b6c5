// The pause of a key whose lock has too long a queue. During it, the client has no more
// transactions at that key than the store has accepted, and refuses further ones by itself.
#pragma once

#include "../error.h"
#include "deadline.h"

#include <map>

namespace pinion::internal {

class KeyPauses {
 public:
  static constexpr const char* QUEUE_TOO_LONG = "queueTooLong";

  // The key at which one transaction counts, because its first step waits for it or holds it.
  using Place = std::optional<std::string>;

  // As at the store, a refusal takes a while. That slows a program which begins the next
  // transaction at once.
  static kj::Duration delay(kj::Duration left) { return std::min(left / DELAY_PART, DELAY_MAX); }

  // Returns the store's error if the key's pause holds a new transaction back.
  std::optional<Error> refusal(const std::string& key, kj::Duration timeout) const {
    auto found = paused.find(key);
    if (found == paused.end()) return std::nullopt;
    const KeyPause& pause = found->second;
    // A transaction with much more time may fit the queue.
    bool holds = timeout <= 2 * pause.timeout && now() < pause.end && countAt(key) >= pause.bound;
    return holds ? std::optional(pause.refusal) : std::nullopt;
  }

  void enter(Place& place, const std::string& key) {
    place = key;
    inFlight[key]++;
  }

  // This may be repeated.
  void leave(Place& place) {
    if (place && --inFlight[*place] == 0) inFlight.erase(*place);
    place.reset();
  }

  // The refused transaction must have left.
  void noteRefusal(const std::string& key, const Error& refusal, kj::Duration timeout) {
    kj::TimePoint time = now();
    paused.erase(key);
    if (paused.size() >= PAUSED_KEYS_MAX) {
      for (auto it = paused.begin(); it != paused.end();) {
        it = time >= it->second.end ? paused.erase(it) : std::next(it);
      }
    }
    if (paused.size() >= PAUSED_KEYS_MAX) return;
    kj::TimePoint end = time + jittered(std::min(timeout, PAUSE_MAX), 50, 100);
    paused.emplace(key, KeyPause{refusal, countAt(key), end, timeout});
  }

  size_t pausedCount() const { return paused.size(); }

 private:
  static constexpr kj::Duration PAUSE_MAX = 1 * kj::SECONDS;
  static constexpr size_t PAUSED_KEYS_MAX = 1024;
  static constexpr int64_t DELAY_PART = 16;
  static constexpr kj::Duration DELAY_MAX = 100 * kj::MILLISECONDS;

  struct KeyPause {
    Error refusal;
    size_t bound;
    kj::TimePoint end;
    // That of the refused transaction.
    kj::Duration timeout;
  };

  size_t countAt(const std::string& key) const {
    auto found = inFlight.find(key);
    return found == inFlight.end() ? 0 : found->second;
  }

  std::map<std::string, size_t> inFlight;
  std::map<std::string, KeyPause> paused;
};

}  // namespace pinion::internal
