// The measuring program of benches/clients/README.md. The side `header` uses pinion/client.h. The
// side `stock` uses the library as examples/cpp/load.cpp does, with size hints and buffered writes.
#include "store.h"

#include <pinion/client.h>
#include <sys/resource.h>

namespace {

constexpr size_t KEYS = 4096;
constexpr size_t KEY_DIGITS = 8;
constexpr size_t VALUE_BYTES = 100;

struct Run {
  bool isPut;
  size_t inFlight;
  size_t count;
};

class Header {
 public:
  explicit Header(const char* address) : client(*io.provider, {address}) {}

  kj::WaitScope& scope() { return io.waitScope; }

  kj::Promise<void> put(const pinion::Pair& pair) { return client.put(pair.key, pair.value); }

  kj::Promise<void> get(const pinion::Pair& pair) {
    return client.get(pair.key).then([&pair](const pinion::Value& value) {
      KJ_REQUIRE(value == pair.value, "a get has returned a wrong value");
    });
  }

 private:
  kj::AsyncIoContext io = kj::setupAsyncIo();
  pinion::Client client;
};

class Stock {
 public:
  explicit Stock(const char* address) : store(address) { raw.whenResolved().wait(store.scope); }

  kj::WaitScope& scope() { return store.scope; }

  kj::Promise<void> put(const pinion::Pair& pair) {
    auto request = raw.putRequest(capnp::MessageSize{16 + VALUE_BYTES / 8, 0});
    request.setKey(data(pair.key));
    request.setValue(data(pair.value));
    return request.send().then([](auto answer) { KJ_REQUIRE(answer.isDone(), answer); });
  }

  kj::Promise<void> get(const pinion::Pair& pair) {
    auto request = raw.getRequest(capnp::MessageSize{16, 0});
    request.setKey(data(pair.key));
    return request.send().then([&pair](auto answer) {
      KJ_REQUIRE(answer.isValue(), answer);
      auto value = answer.getValue().asChars();
      KJ_REQUIRE(std::string_view(value.begin(), value.size()) == pair.value);
    });
  }

 private:
  static capnp::Data::Reader data(const std::string& text) {
    return kj::arrayPtr(text.data(), text.size()).asBytes();
  }

  Store store;
  Raw::Client raw = store.pinion.rawRequest().send().getRaw();
};

double processorMicroseconds() {
  rusage usage{};
  getrusage(RUSAGE_SELF, &usage);
  auto seconds = static_cast<double>(usage.ru_utime.tv_sec + usage.ru_stime.tv_sec);
  return 1e6 * seconds + static_cast<double>(usage.ru_utime.tv_usec + usage.ru_stime.tv_usec);
}

template <typename Side>
class Load {
 public:
  explicit Load(const char* address) : side(address) {
    for (size_t number = 0; number < KEYS; number++) {
      std::string digits = std::to_string(number);
      std::string key = "bench/" + std::string(KEY_DIGITS - digits.size(), '0') + digits;
      pairs.push_back({key, key + std::string(VALUE_BYTES - key.size(), '.')});
    }
  }

  // Returns the microseconds for a key.
  double measure(Run measured) {
    play({true, measured.inFlight, KEYS});
    play({measured.isPut, measured.inFlight, measured.count / 5});
    double before = processorMicroseconds();
    play(measured);
    return (processorMicroseconds() - before) / static_cast<double>(measured.count);
  }

 private:
  void play(Run next) {
    run = next;
    started = 0;
    auto callers = kj::heapArrayBuilder<kj::Promise<void>>(run.inFlight);
    while (!callers.isFull()) callers.add(callUntilEnd());
    kj::joinPromises(callers.finish()).wait(side.scope());
  }

  kj::Promise<void> callUntilEnd() {
    if (started == run.count) return kj::READY_NOW;
    const pinion::Pair& pair = pairs[started++ % KEYS];
    return (run.isPut ? side.put(pair) : side.get(pair)).then([this] { return callUntilEnd(); });
  }

  Side side;
  std::vector<pinion::Pair> pairs;
  Run run{};
  size_t started = 0;
};

}  // namespace

int main(int argc, char** argv) try {
  KJ_REQUIRE(argc == 6, "usage: bench header|stock HOST:PORT get|put IN_FLIGHT COUNT");
  std::string side = argv[1];
  std::string operation = argv[3];
  Run run{operation == "put", std::stoul(argv[4]), std::stoul(argv[5])};
  KJ_REQUIRE(side == "header" || side == "stock", "the side must be header or stock");
  KJ_REQUIRE(run.isPut || operation == "get", "the operation must be get or put");
  KJ_REQUIRE(run.inFlight > 0 && run.count > 0, "IN_FLIGHT and COUNT must be positive");
  double microseconds =
      side == "header" ? Load<Header>(argv[2]).measure(run) : Load<Stock>(argv[2]).measure(run);
  std::cout << "{\"cpu_us_per_key\": " << microseconds << "}\n";
} catch (const kj::Exception& error) {
  std::cerr << error.getDescription().cStr() << '\n';
  return 1;
}
