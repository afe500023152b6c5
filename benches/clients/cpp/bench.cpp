// The measuring program of benches/clients/README.md. The side `header` uses pinion/client.h. The
// side `stock` uses the library as examples/cpp/load.cpp does, with size hints and buffered writes.
#include "store.h"

#include <pinion/client.h>
#include <sys/resource.h>

#include <chrono>
#include <fstream>
#include <limits>
#include <map>

namespace {

constexpr std::string_view PREFIX = "bench/";
constexpr size_t KEY_DIGITS = 8;

using Pairs = std::vector<pinion::Pair>;
// Makes one operation, and checks the answer.
using Operate = std::function<kj::Promise<void>(const pinion::Pair&)>;

// Makes operations that go round the pairs.
class Callers {
 public:
  Callers(const Pairs& pairs, size_t inFlight) : pairs(pairs), inFlight(inFlight) {}

  kj::Promise<void> run(Operate next, size_t calls) {
    operate = std::move(next);
    count = calls;
    started = 0;
    auto callers = kj::heapArrayBuilder<kj::Promise<void>>(inFlight);
    while (!callers.isFull()) callers.add(callUntilEnd());
    return kj::joinPromises(callers.finish());
  }

 private:
  kj::Promise<void> callUntilEnd() {
    if (started == count) return kj::READY_NOW;
    return operate(pairs[started++ % pairs.size()]).then([this] { return callUntilEnd(); });
  }

  const Pairs& pairs;
  size_t inFlight;
  Operate operate;
  size_t count = 0;
  size_t started = 0;
};

class Header {
 public:
  Header(const char* address, const Pairs& pairs) : pairs(pairs), client(*io.provider, {address}) {}

  void run(const std::string& operation, Callers& callers, size_t count) {
    if (operation != "watch") return callers.run(named(operation), count).wait(io.waitScope);
    auto watch = client.watch(range).wait(io.waitScope);
    auto received = receive(watch, count).eagerlyEvaluate(nullptr);
    callers.run(named("put"), count).wait(io.waitScope);
    received.wait(io.waitScope);
  }

 private:
  static auto checker(const pinion::Pair& pair) {
    return [&pair](const pinion::Value& value) { KJ_REQUIRE(value == pair.value); };
  }

  Operate named(const std::string& operation) {
    std::map<std::string, Operate> operations;
    operations["get"] = [this](auto& pair) { return client.get(pair.key).then(checker(pair)); };
    operations["put"] = [this](auto& pair) { return client.put(pair.key, pair.value); };
    operations["scan"] = [this](auto&) {
      auto scan = kj::heap<pinion::Scan>(client.scan(range));
      auto pages = readPages(*scan, 0);
      return pages.attach(kj::mv(scan));
    };
    operations["swap"] = [this](auto& pair) {
      auto swap = client.compareAndSwap(pair.key, pair.value, pair.value);
      return swap.then([](bool isSwapped) { KJ_REQUIRE(isSwapped); });
    };
    operations["transaction"] = [this](const pinion::Pair& pair) {
      return client.transact([&pair](pinion::Transaction& txn) {
        auto read = txn.get(pair.key).then(checker(pair));
        return read.then([&pair, &txn] { txn.put(pair.key, pair.value); });
      });
    };
    KJ_REQUIRE(operations.count(operation) > 0, "there is no such operation");
    return operations[operation];
  }

  kj::Promise<void> readPages(pinion::Scan& scan, size_t seen) {
    return scan.next().then([this, &scan, seen](const Pairs& page) mutable -> kj::Promise<void> {
      for (const auto& pair : page) KJ_REQUIRE(pair.value == pairs.at(seen++).value);
      if (!page.empty()) return readPages(scan, seen);
      KJ_REQUIRE(seen == pairs.size(), "a scan has missed keys");
      return kj::READY_NOW;
    });
  }

  kj::Promise<void> receive(pinion::Watch& watch, size_t count) {
    if (count == 0) return kj::READY_NOW;
    return watch.next().then([this, &watch, count](const std::vector<pinion::Event>& events) {
      for (const auto& event : events) {
        KJ_REQUIRE(event.value == pairs.at(std::stoul(event.key.substr(PREFIX.size()))).value);
      }
      return receive(watch, count - std::min(count, events.size()));
    });
  }

  const Pairs& pairs;
  pinion::Range range = pinion::Range::prefix(std::string(PREFIX));
  kj::AsyncIoContext io = kj::setupAsyncIo();
  pinion::Client client;
};

class Stock {
 public:
  explicit Stock(const char* address) : store(address) { raw.whenResolved().wait(store.scope); }

  void run(const std::string& operation, Callers& callers, size_t count) {
    bool isPut = operation == "put";
    KJ_REQUIRE(isPut || operation == "get", "there is no such operation");
    auto operate = [this, isPut](auto& pair) { return isPut ? put(pair) : get(pair); };
    callers.run(operate, count).wait(store.scope);
  }

 private:
  kj::Promise<void> put(const pinion::Pair& pair) {
    auto request = raw.putRequest(capnp::MessageSize{16 + pair.value.size() / 8, 0});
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

Pairs readPairs(const char* path, size_t valueBytes) {
  std::ifstream file(path, std::ios::binary);
  Pairs pairs;
  std::string value(valueBytes, '\0');
  while (file.read(value.data(), static_cast<std::streamsize>(valueBytes))) {
    std::string digits = std::to_string(pairs.size());
    digits.insert(0, KEY_DIGITS - digits.size(), '0');
    pairs.push_back({std::string(PREFIX) + digits, value});
  }
  KJ_REQUIRE(!pairs.empty(), "the file has no values", path);
  return pairs;
}

template <typename Side>
void measure(Side&& side, const std::string& operation, Callers& callers, size_t count) {
  side.run(operation, callers, count / 5 + 1);
  std::cout << "warm" << std::endl;
  std::cin.ignore(std::numeric_limits<std::streamsize>::max());
  auto began = std::chrono::steady_clock::now();
  double before = processorMicroseconds();
  side.run(operation, callers, count);
  double spent = processorMicroseconds() - before;
  std::chrono::duration<double> took = std::chrono::steady_clock::now() - began;
  auto calls = static_cast<double>(count);
  std::cout << "{\"cpu_us\": " << spent / calls << ", \"per_second\": " << calls / took.count()
            << '}' << std::endl;
}

}  // namespace

int main(int argc, char** argv) try {
  KJ_REQUIRE(argc == 8, "usage: see benches/clients/README.md");
  std::string side = argv[1];
  Pairs pairs = readPairs(argv[6], std::stoul(argv[7]));
  Callers callers(pairs, std::stoul(argv[4]));
  size_t count = std::stoul(argv[5]);
  if (side == "header") {
    measure(Header(argv[2], pairs), argv[3], callers, count);
  } else {
    KJ_REQUIRE(side == "stock", "the side must be header or stock");
    measure(Stock(argv[2]), argv[3], callers, count);
  }
} catch (const kj::Exception& error) {
  std::cerr << error.getDescription().cStr() << '\n';
  return 1;
}
