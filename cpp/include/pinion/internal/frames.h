// Cuts a store's bytes into messages for the RPC library.
//
// The library's own reader allocates the length that a message claims, and has one traversal limit
// for messages of all sizes. Here a message's memory grows with the bytes that have arrived, and
// its traversal limit is a multiple of its size. So pointers that share a target, cycles, and lists
// of empty elements cannot make a small message cost much.
#pragma once

#include "buffered.h"

#include <capnp/serialize-async.h>
#include <capnp/serialize.h>
#include <kj/debug.h>

#include <algorithm>
#include <cstring>
#include <utility>

namespace pinion::internal {

class Frames final : public capnp::MessageStream {
  using Segments = kj::ArrayPtr<const kj::ArrayPtr<const capnp::word>>;
  using Read = kj::Promise<kj::Maybe<capnp::MessageReaderAndFds>>;

 public:
  explicit Frames(kj::Own<kj::AsyncIoStream> socket) : stream(kj::mv(socket)) {}

  // Whether the store or the library has ended the connection.
  bool hasEnded() const { return isEnded; }

  // Returns whether a message is incomplete, and any byte has arrived since the last call.
  bool takeProgress() { return std::exchange(hasProgress, false) && filledBytes > 0; }

  Read tryReadMessage(kj::ArrayPtr<kj::AutoCloseFd> /*descriptors*/,
                      capnp::ReaderOptions /*options*/,
                      kj::ArrayPtr<capnp::word> /*scratch*/) override {
    words = kj::heapArray<capnp::word>(FIRST_WORDS);
    filledBytes = 0;
    return readUpTo(1);
  }

  kj::Promise<void> writeMessage(kj::ArrayPtr<const int> /*descriptors*/,
                                 Segments segments) override {
    messagesAllowed += ANSWERS_OF_MESSAGE_MAX;
    return capnp::writeMessage(stream, segments);
  }

  kj::Promise<void> writeMessages(kj::ArrayPtr<Segments> messages) override {
    messagesAllowed += ANSWERS_OF_MESSAGE_MAX * messages.size();
    return capnp::writeMessages(stream, messages);
  }

  kj::Maybe<int> getSendBufferSize() override { return nullptr; }

  // The socket closes with this object.
  kj::Promise<void> end() override {
    isEnded = true;
    return kj::READY_NOW;
  }

 private:
  // The largest answer is a watch's batch, with 3 MiB and 16 values.
  static constexpr size_t MESSAGE_WORDS_MAX = (size_t{256} << 20) / sizeof(capnp::word);
  static constexpr uint32_t SEGMENTS_MAX = 512;
  static constexpr size_t READS_OF_WORD_MAX = 4;
  // A store sends only answers. Endless other messages would keep the loop from its timers.
  static constexpr uint64_t ANSWERS_OF_MESSAGE_MAX = 1;
  static constexpr uint64_t UNASKED_MESSAGES_MAX = 64;
  static constexpr size_t FIRST_WORDS = 32;
  static constexpr size_t GROWTH_WORDS_MIN = 8192;

  Read readUpTo(size_t wantedWords) {
    if (wantedWords > words.size() && filledBytes == words.asBytes().size()) grow(wantedWords);
    size_t room = std::min(wantedWords, words.size()) * sizeof(capnp::word) - filledBytes;
    auto read = stream.tryRead(words.asBytes().begin() + filledBytes, 1, room);
    return read.then([this](size_t size) -> Read {
      if (size == 0) {
        isEnded = true;
        return KJ_EXCEPTION(DISCONNECTED, "the store has closed the connection");
      }
      hasProgress = true;
      filledBytes += size;
      size_t expected = expectedWords();
      if (filledBytes < expected * sizeof(capnp::word)) return readUpTo(expected);
      return kj::Maybe<capnp::MessageReaderAndFds>(takeMessage(expected));
    });
  }

  void grow(size_t wantedWords) {
    size_t size = std::min(wantedWords, std::max(2 * words.size(), GROWTH_WORDS_MIN));
    auto larger = kj::heapArray<capnp::word>(size);
    std::memcpy(larger.asBytes().begin(), words.begin(), filledBytes);
    words = kj::mv(larger);
  }

  // The result grows until the whole segment table has arrived.
  size_t expectedWords() {
    auto prefix = words.slice(0, filledBytes / sizeof(capnp::word));
    if (prefix.size() == 0) return 1;
    uint32_t lastSegment = 0;
    for (size_t at = sizeof(lastSegment); at > 0; at--) {
      lastSegment = lastSegment << 8U | prefix.asBytes()[at - 1];
    }
    KJ_REQUIRE(lastSegment < SEGMENTS_MAX, "the store's message has too many segments");
    size_t expected = capnp::expectedSizeInWordsFromPrefix(prefix);
    KJ_REQUIRE(expected <= MESSAGE_WORDS_MAX, "the store's message is too large");
    return expected;
  }

  capnp::MessageReaderAndFds takeMessage(size_t size) {
    KJ_REQUIRE(messagesAllowed > 0, "the store sends messages that answer nothing");
    messagesAllowed--;
    capnp::ReaderOptions options;
    options.traversalLimitInWords = READS_OF_WORD_MAX * (size + FIRST_WORDS);
    auto reader = kj::heap<capnp::FlatArrayMessageReader>(words.slice(0, size), options);
    return {reader.attach(kj::mv(words)), nullptr};
  }

  BufferedStream stream;
  kj::Array<capnp::word> words;
  size_t filledBytes = 0;
  uint64_t messagesAllowed = UNASKED_MESSAGES_MAX;
  bool hasProgress = false;
  bool isEnded = false;
};

}  // namespace pinion::internal
