// Keeps raw puts or gets in flight on one connection, and prints their number as JSON.
// It draws uniformly from the keys of `pinion bench raw --records RECORDS`.
#include "store.h"

#include <charconv>
#include <chrono>
#include <cstring>
#include <random>

namespace {

using Clock = std::chrono::steady_clock;

constexpr unsigned KEY_BYTES = 20;
// Values are slices of random bytes at so many offsets, so that the store cannot compress them.
constexpr size_t VALUE_OFFSETS = 1 << 20;

struct Options {
  bool isPut;
  uint64_t records;
  uint32_t valueBytes;
  uint32_t inFlight;
  double seconds;
};

// Writes "user" and the record's SplitMix64 hash in hexadecimal.
void writeKey(uint64_t record, capnp::Data::Builder key) {
  uint64_t hash = record + 0x9e3779b97f4a7c15;
  hash = (hash ^ (hash >> 30)) * 0xbf58476d1ce4e5b9;
  hash = (hash ^ (hash >> 27)) * 0x94d049bb133111eb;
  hash ^= hash >> 31;
  memcpy(key.begin(), "user", 4);
  for (unsigned i = KEY_BYTES - 1; i >= 4; i--, hash >>= 4) key[i] = "0123456789abcdef"[hash & 15];
}

class Load {
 public:
  Load(Raw::Client raw, Options options) : raw(kj::mv(raw)), options(options) {
    for (auto& byte : values) byte = random();
  }

  void run(kj::WaitScope& scope) {
    raw.whenResolved().wait(scope);
    start = Clock::now();
    auto callers = kj::heapArrayBuilder<kj::Promise<void>>(options.inFlight);
    while (!callers.isFull()) callers.add(callUntilEnd());
    kj::joinPromises(callers.finish()).wait(scope);
    std::cout << "{\"operations\":" << operations << ",\"seconds\":" << elapsedSeconds()
              << ",\"not_found\":" << notFound << ",\"busy\":" << busy << "}\n";
  }

 private:
  kj::Promise<void> callUntilEnd() {
    return (options.isPut ? put() : get()).then([this]() -> kj::Promise<void> {
      if (elapsedSeconds() >= options.seconds) return kj::READY_NOW;
      return callUntilEnd();
    });
  }

  kj::Promise<void> put() {
    // Without a size hint the library allocates and clears 8 KiB for each call.
    auto request = raw.putRequest(capnp::MessageSize{16 + options.valueBytes / 8, 0});
    writeKey(random() % options.records, request.initKey(KEY_BYTES));
    request.setValue({values.begin() + random() % VALUE_OFFSETS, options.valueBytes});
    return request.send().then([this](auto answer) { count(answer); });
  }

  kj::Promise<void> get() {
    auto request = raw.getRequest(capnp::MessageSize{16, 0});
    writeKey(random() % options.records, request.initKey(KEY_BYTES));
    return request.send().then([this](auto answer) {
      notFound += answer.isNotFound();
      count(answer);
    });
  }

  template <typename Answer>
  void count(const Answer& answer) {
    if (answer.isError()) {
      KJ_REQUIRE(answer.getError().isServerBusy(), answer.getError());
      busy++;
    } else {
      operations++;
    }
  }

  double elapsedSeconds() const {
    return std::chrono::duration<double>(Clock::now() - start).count();
  }

  Raw::Client raw;
  Options options;
  // With one seed, a process would ask for the keys that another has just left in the caches.
  std::mt19937_64 random{std::random_device()()};
  kj::Array<kj::byte> values = kj::heapArray<kj::byte>(VALUE_OFFSETS + options.valueBytes);
  Clock::time_point start;
  uint64_t operations = 0, notFound = 0, busy = 0;
};

template <typename Number>
bool parse(kj::StringPtr word, Number& number) {
  auto [end, error] = std::from_chars(word.begin(), word.end(), number);
  return error == std::errc() && end == word.end();
}

bool parseOptions(char** words, Options& options) {
  std::string operation = words[0];
  options.isPut = operation == "put";
  return (options.isPut || operation == "get") &&
         parse(words[1], options.records) && options.records > 0 &&
         parse(words[2], options.valueBytes) &&
         parse(words[3], options.inFlight) && options.inFlight > 0 &&
         parse(words[4], options.seconds) && options.seconds > 0;
}

}  // namespace

int main(int argc, char** argv) {
  Options options{};
  if (argc != 7 || !parseOptions(argv + 2, options)) {
    std::cerr << "usage: load ADDRESS put|get RECORDS VALUE_BYTES IN_FLIGHT SECONDS\n"
                 "RECORDS, IN_FLIGHT and SECONDS must be positive.\n";
    return 2;
  }
  try {
    Store store(argv[1]);
    Load(store.pinion.rawRequest().send().getRaw(), options).run(store.scope);
  } catch (const kj::Exception& error) {
    std::cerr << "load: " << error.getDescription().cStr() << '\n';
    return 1;
  }
}
