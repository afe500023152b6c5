// A stream that reads and writes many messages with one system call.
#pragma once

#include <kj/async-io.h>
#include <kj/vector.h>

#include <algorithm>

namespace pinion::internal {

// Collects writes until the event loop has nothing else to do, so a call never waits for a timer.
// A write usually returns before its bytes are sent. A lost connection therefore shows first in the
// read, which the RPC library always has under way.
class BufferedStream final : public kj::AsyncIoStream {
  using Bytes = kj::ArrayPtr<const kj::byte>;

 public:
  explicit BufferedStream(kj::Own<kj::AsyncIoStream> inner) : inner(kj::mv(inner)) {}

  kj::Promise<size_t> tryRead(void* buffer, size_t minBytes, size_t maxBytes) override {
    auto target = static_cast<kj::byte*>(buffer);
    size_t taken = take(target, maxBytes);
    if (taken >= minBytes) return taken;
    size_t missing = minBytes - taken, room = maxBytes - taken;
    if (missing >= input.size()) {
      return inner->tryRead(target + taken, missing, room).then([taken](size_t size) {
        return taken + size;
      });
    }
    auto filled = inner->tryRead(input.begin(), missing, input.size());
    return filled.then([this, target, taken, room](size_t size) {
      unread = input.slice(0, size);
      return taken + take(target + taken, room);
    });
  }

  kj::Promise<void> write(const void* buffer, size_t size) override {
    Bytes piece(static_cast<const kj::byte*>(buffer), size);
    return write(kj::arrayPtr(&piece, 1));
  }

  kj::Promise<void> write(kj::ArrayPtr<const Bytes> pieces) override {
    for (auto piece : pieces) unsent.addAll(piece);
    if (!isFlushing) {
      isFlushing = true;
      flushed = kj::evalLast([this] { return flush(); }).fork();
    }
    // A writer that has filled the buffer waits, which bounds the buffer's size.
    if (unsent.size() >= BUFFER_BYTES) return flushed.addBranch();
    return kj::READY_NOW;
  }

  void shutdownWrite() override {
    flushed = flushed.addBranch().then([this] { inner->shutdownWrite(); }).fork();
  }

  void abortRead() override { inner->abortRead(); }
  kj::Promise<void> whenWriteDisconnected() override { return inner->whenWriteDisconnected(); }

 private:
  static constexpr size_t BUFFER_BYTES = 64 << 10;

  size_t take(kj::byte* target, size_t maxBytes) {
    size_t size = std::min(maxBytes, unread.size());
    std::copy_n(unread.begin(), size, target);
    unread = unread.slice(size, unread.size());
    return size;
  }

  // After a failure `isFlushing` stays set, so no later bytes follow the lost ones.
  kj::Promise<void> flush() {
    isFlushing = !unsent.empty();
    if (!isFlushing) return kj::READY_NOW;
    std::swap(sending, unsent);
    unsent.clear();
    return inner->write(sending.begin(), sending.size()).then([this] { return flush(); });
  }

  kj::Own<kj::AsyncIoStream> inner;
  kj::Array<kj::byte> input = kj::heapArray<kj::byte>(BUFFER_BYTES);
  Bytes unread;
  kj::Vector<kj::byte> unsent, sending;
  bool isFlushing = false;
  // Declared last, so that a write under way is cancelled before its stream and bytes are freed.
  kj::ForkedPromise<void> flushed = kj::Promise<void>(kj::READY_NOW).fork();
};

}  // namespace pinion::internal
