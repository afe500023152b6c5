// The cases of the store's pause, of the pauses of keys, and of the window for small writes.
#pragma once

#include "case.h"

inline void pauseBounds(Case& /*it*/) {
  using pinion::internal::Pause;
  auto at = [](int seconds) { return kj::origin<kj::TimePoint>() + seconds * kj::SECONDS; };
  pinion::internal::Failure refusal{{ErrorKind::UNAVAILABLE, "busy"}};
  refusal.askedPause = 80 * kj::SECONDS;
  Pause first(nullptr, refusal, 9, std::nullopt, at(0));
  KJ_ASSERT(Pause(nullptr, refusal, 20, first, at(1)).boundAt(at(80)) == 7);
  Pause pause(nullptr, refusal, 4, first, at(20));
  pause.lowerBound(at(99));
  pause.lowerBound(at(100));
  KJ_ASSERT(pause.boundAt(at(99)) == 2 && pause.risesAt(at(99)) == at(100));
  KJ_ASSERT(pause.boundAt(at(100)) == 3 && pause.risesAt(at(100)) == at(110));
  KJ_ASSERT(pause.boundAt(at(110)) == 6 && pause.boundAt(at(179)) == 384);
  KJ_ASSERT(!pause.isOver(at(179), nullptr) && pause.isOver(at(180), nullptr));
  pinion::internal::Deadline deadline(4 * kj::SECONDS);
  KJ_ASSERT(Pause::heldUntil(deadline) == deadline.end() - 3 * kj::SECONDS);
}

inline void keyPauses(Case& it) {
  using pinion::internal::KeyPauses;
  pinion::Error refusal{ErrorKind::CONFLICT, "too long"};
  KeyPauses pauses;
  KeyPauses::Place owner;
  pauses.enter(owner, "busy");
  // The pause may end before the next statement.
  do {
    pauses.noteRefusal("busy", refusal, PATIENCE);
  } while (!pauses.refusal("busy", 2 * PATIENCE));
  KJ_ASSERT(!pauses.refusal("busy", 3 * PATIENCE) && !pauses.refusal("free", PATIENCE));
  pauses.leave(owner);
  KJ_ASSERT(!pauses.refusal("busy", PATIENCE));

  for (size_t at = 0; at < 1025; at++) pauses.noteRefusal(it.key(at), refusal, PATIENCE);
  KJ_ASSERT(pauses.pausedCount() <= 1024);
  while (pauses.refusal(it.key(0), PATIENCE)) {
    it.wait(it.io.provider->getTimer().afterDelay(10 * kj::MILLISECONDS));
  }
}

// The test refuses each lock, because its queue is too long.
inline void busyKey(Case& it) {
  it.fill(1);
  Case::pause();
  for (int round = 0; round < 8; round++) {
    int tries = 0;
    pinion::Error error = it.errorOf(it.client.transact([&](pinion::Transaction& txn) {
      tries++;
      return txn.lock({it.key(0)});
    }));
    KJ_ASSERT(error.kind == ErrorKind::CONFLICT && error.code == "queueTooLong" && tries == 1);
  }
}

inline void smallWindow(Case& /*it*/) {
  using pinion::internal::SmallWindow;
  constexpr kj::Duration timeout = 1800 * kj::MILLISECONDS;
  const auto origin = kj::origin<kj::TimePoint>();
  SmallWindow::Ticket last;
  auto fill = [&](SmallWindow& window, kj::Duration time) {
    int count = 0;
    for (; window.hasRoom(); count++) last = window.start(origin, time);
    return count;
  };
  auto slotsAfter = [&](double size, int tookMs, bool isDone) {
    SmallWindow window(512, size);
    fill(window, timeout);
    window.end(last, tookMs * kj::MILLISECONDS, isDone);
    return fill(window, timeout);
  };
  KJ_ASSERT(slotsAfter(16, 1, true) == 24 && slotsAfter(500, 1, true) == 512);
  KJ_ASSERT(slotsAfter(100, 600, true) == 75 && slotsAfter(25, 360, true) == 24);
  KJ_ASSERT(slotsAfter(25, 600, true) == 24 && slotsAfter(16, 720, true) == 17);
  KJ_ASSERT(slotsAfter(16, 1350, true) == 13 && slotsAfter(1, 900, true) == 1);
  KJ_ASSERT(slotsAfter(16, 1, false) == 16 && slotsAfter(1.1, 900, false) == 1);

  SmallWindow sparse(512);
  auto overtaken = sparse.start(origin, timeout);
  sparse.end(sparse.start(origin, timeout), 1 * kj::MILLISECONDS, true);
  sparse.end(overtaken, timeout, true);
  KJ_ASSERT(fill(sparse, timeout) == 16);

  for (kj::Duration time : {timeout, PATIENCE}) {
    SmallWindow stuck(512);
    fill(stuck, time);
    for (int ticks = 1, probeAt = 1; ticks <= 16; ticks++) {
      stuck.tick();
      KJ_ASSERT(fill(stuck, time) == (ticks == probeAt ? 1 : 0));
      if (ticks == probeAt) probeAt *= 2;
    }
    stuck.tick();
    KJ_ASSERT(fill(stuck, time) == (time == timeout ? 7 : 32));
  }

  SmallWindow silent(512);
  auto hasRoomAfterStart = [&](int ms) {
    silent.start(origin + ms * kj::MILLISECONDS, timeout);
    return silent.hasRoom();
  };
  auto first = silent.start(origin, timeout);
  KJ_ASSERT(hasRoomAfterStart(60) && !hasRoomAfterStart(100));
  silent.end(first, 150 * kj::MILLISECONDS, true);
  KJ_ASSERT(hasRoomAfterStart(300));
}

// The test holds all answers back until it has seen all calls.
inline void heldPuts(Case& it) {
  it.wait(it.client.get(it.key(0)));
  Case::pause();
  std::vector<kj::Promise<void>> puts;
  for (size_t at = 0; at < 100; at++) puts.push_back(it.client.put(it.key(at), ""));
  KJ_ASSERT(!puts.front().poll(it.io.waitScope));
  it.wait(it.client.get(it.key(0)));
  for (auto& put : puts) it.wait(kj::mv(put));
}
