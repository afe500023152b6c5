// Plays the requests of tests/clients/README.md with the C++ client.
#include <pinion/client.h>
#include <pinion/tls.h>

#include <unistd.h>

#include <deque>
#include <iostream>
#include <map>

namespace {

using pinion::ErrorKind;
using Words = std::vector<std::string>;
using Events = std::vector<pinion::Event>;
using Page = std::vector<pinion::Pair>;
// The words of a result, each with a space before it.
using Result = kj::Promise<std::string>;

constexpr std::string_view DIGITS = "0123456789abcdef";
constexpr const char* ABANDONED = "the step `fail` ends the transaction";

Words split(std::string_view text, char separator) {
  Words words;
  for (size_t start = 0; start <= text.size(); start += words.back().size() + 1) {
    words.emplace_back(text.substr(start, text.find(separator, start) - start));
  }
  return words;
}

std::string toBytes(const std::string& word) {
  std::string bytes(word.size() / 2, '\0');
  const char* digits = word.c_str() + 1;
  auto number = [](char digit) { return digit <= '9' ? digit - '0' : digit - 'a' + 10; };
  for (char& byte : bytes) {
    byte = static_cast<char>(16 * number(digits[0]) + number(digits[1]));
    digits += 2;
  }
  return bytes;
}

std::string toWord(const pinion::Value& value) {
  if (!value) return " -";
  std::string word = " x" + std::string(2 * value->size(), '0');
  char* digits = word.data() + 2;
  for (unsigned char byte : *value) {
    *digits++ = DIGITS.data()[byte / 16];
    *digits++ = DIGITS.data()[byte % 16];
  }
  return word;
}

kj::Duration toTime(const std::string& word) { return std::stoll(word) * kj::MILLISECONDS; }

Result done(kj::Promise<void> promise) {
  return promise.then([] { return std::string(); });
}

const char* classOf(const kj::Exception& exception) {
  auto error = pinion::errorOf(exception);
  if (!error) return exception.getDescription() == ABANDONED ? "abandoned" : "untyped";
  switch (error->kind) {
    case ErrorKind::UNDETERMINED: return "undetermined";
    case ErrorKind::CANCELLED: return "cancelled";
    case ErrorKind::PERMISSION_DENIED: return "denied";
    case ErrorKind::TLS: return "tls";
    case ErrorKind::INVALID_ARGUMENT:
    case ErrorKind::TOO_LARGE: return "invalid";
    case ErrorKind::CONFLICT: return "conflict";
    case ErrorKind::WATCH_LOST: return "watch-lost";
    case ErrorKind::TIMED_OUT:
    case ErrorKind::UNAVAILABLE: return "unavailable";
    default: return error->code == "conditionFailed" ? "condition" : "failed";
  }
}

// A scan, and the pairs of its last page that no step has taken.
struct OpenScan {
  pinion::TxnScan pages;
  std::deque<pinion::VersionedPair> pairs{};
};

// The steps of `read`, or of one try of `transact`.
struct Steps {
  pinion::Reader& reader;
  // It is null for a snapshot.
  pinion::Transaction* transaction;
  kj::Timer& timer;
  std::string found{};
  std::vector<OpenScan> scans{};

  Result runFrom(const Words& words, size_t at) {
    if (at == words.size()) return std::exchange(found, {});
    auto ran = run(words[at], toBytes(words[at + 1]), words[at + 2]);
    return ran.then([this, &words, at] { return runFrom(words, at + 3); });
  }

  kj::Promise<void> run(const std::string& step, const std::string& key,
                        const std::string& argument) {
    if (step == "get") {
      return reader.get(key).then([this](const pinion::Value& value) { found += toWord(value); });
    }
    if (step == "scan") {
      pinion::ScanOptions options{argument == "reverse", argument == "keys"};
      scans.push_back({reader.scan(pinion::Range::prefix(key), options)});
      return kj::READY_NOW;
    }
    if (step == "get-many") return read(key, 0, std::stoi(argument));
    if (step == "take") return take(std::stoul(argument), 0, " - -");
    return runInTransaction(*transaction, step, key, argument);
  }

  kj::Promise<void> runInTransaction(pinion::Transaction& txn, const std::string& step,
                                     const std::string& key, const std::string& argument) {
    if (step == "sleep") return timer.afterDelay(toTime(argument));
    if (step == "fail") {
      return kj::Exception(kj::Exception::Type::FAILED, __FILE__, __LINE__, kj::str(ABANDONED));
    }
    if (step == "check") {
      txn.check(key, pinion::Condition::exists());
      return kj::READY_NOW;
    }
    if (step == "insert") txn.check(key, pinion::Condition::absent());
    if (step == "put" || step == "insert") {
      txn.put(key, toBytes(argument));
      return kj::READY_NOW;
    }
    if (step == "delete") {
      txn.remove(key);
      return kj::READY_NOW;
    }
    if (step == "fill") {
      for (int number = 0; number < std::stoi(argument); number++) {
        txn.put(key + std::to_string(100000 + number).substr(1), "v");
      }
      return kj::READY_NOW;
    }
    if (step == "lock-within") return lockWithin(txn, key, toTime(argument));
    if (step == "drop") {
      auto dropped = txn.get(key);
      return kj::READY_NOW;
    }
    KJ_REQUIRE(step == "increase", "unknown step");
    return txn.get(key).then([&txn, key, &argument](const pinion::Value& value) {
      txn.put(key, std::to_string(std::stoll(value.value_or("0")) + std::stoll(argument)));
    });
  }

  kj::Promise<void> lockWithin(pinion::Transaction& txn, const std::string& key,
                               kj::Duration waitMax) {
    return txn.lock({key}, waitMax)
        .then([this](const pinion::Values& values) { found += toWord(values.front()); },
              [this](kj::Exception&& exception) {
                auto error = pinion::errorOf(exception);
                bool isHeld = error && error->kind == ErrorKind::LOCK_HELD;
                if (!isHeld) kj::throwFatalException(kj::mv(exception));
                found += toWord("held");
              });
  }

  kj::Promise<void> read(const std::string& prefix, int number, int count) {
    if (number == count) return kj::READY_NOW;
    Words keys;
    for (; number < count && keys.size() < 256; number++) {
      keys.push_back(prefix + std::to_string(100000 + number).substr(1));
    }
    auto values = transaction->getMany(std::move(keys)).ignoreResult();
    return values.then([this, prefix, number, count] { return read(prefix, number, count); });
  }

  kj::Promise<void> take(size_t count, size_t taken, std::string last) {
    auto& pairs = scans.back().pairs;
    for (; taken < count && !pairs.empty(); taken++) {
      last = toWord(pairs.front().key) + toWord(pairs.front().value);
      pairs.pop_front();
    }
    if (taken == count) {
      found += toWord(std::to_string(taken)) + last;
      return kj::READY_NOW;
    }
    using Pairs = std::vector<pinion::VersionedPair>;
    return scans.back().pages.next().then([this, count, taken, last](const Pairs& page) {
      scans.back().pairs.assign(page.begin(), page.end());
      if (!page.empty()) return take(count, taken, last);
      scans.pop_back();
      found += toWord(std::to_string(taken)) + last;
      return kj::Promise<void>(kj::READY_NOW);
    });
  }
};

class Adapter final : private kj::TaskSet::ErrorHandler {
 public:
  explicit Adapter(kj::AsyncIoProvider& io) : io(io) {}

  void start(std::string_view line) {
    auto words = kj::heap<Words>(split(line, ' '));
    std::string id = words->front();
    words->erase(words->begin());
    auto result = kj::evalNow([&] { return run(*words); });
    auto printed = result.attach(kj::mv(words)).then(
        [id](const std::string& text) { answer(id, "ok" + text); },
        [id](kj::Exception&& exception) {
          std::string text = exception.getDescription().cStr();
          std::replace(text.begin(), text.end(), '\n', ' ');
          answer(id, std::string("error ") + classOf(exception) + " " + text);
        });
    auto [cancelled, cancel] = kj::newPromiseAndFulfiller<void>();
    cancels[id] = kj::mv(cancel);
    auto dropped = cancelled.then([id] { answer(id, "error cancelled dropped"); });
    tasks.add(printed.exclusiveJoin(kj::mv(dropped)).then([this, id] { cancels.erase(id); }));
  }

 private:
  static void answer(const std::string& id, const std::string& text) {
    std::cout << id << ' ' << text << std::endl;
  }

  Result run(const Words& words) {
    const std::string& request = words.front();
    if (request == "connect") return connect(words);
    if (request == "cancel") {
      auto cancel = cancels.find(words[1]);
      if (cancel != cancels.end()) cancel->second->fulfill();
      return std::string();
    }
    if (request == "get") {
      auto found = client->get(toBytes(words[1]));
      return found.then([](const pinion::Value& value) { return toWord(value); });
    }
    if (request == "put") {
      auto ttl = words[3] == "0" ? std::nullopt : std::optional(toTime(words[3]));
      return done(client->put(toBytes(words[1]), toBytes(words[2]), ttl));
    }
    if (request == "put-ttl") {
      kj::Duration ttl = std::stoll(words[3]) * kj::MICROSECONDS;
      return done(client->put(toBytes(words[1]), toBytes(words[2]), ttl));
    }
    if (request == "delete") return done(client->remove(toBytes(words[1])));
    if (request == "cas") {
      auto expected = words[2] == "-" ? std::nullopt : pinion::Value(toBytes(words[2]));
      auto swapped = client->compareAndSwap(toBytes(words[1]), expected, toBytes(words[3]));
      return swapped.then([](bool isDone) { return std::string(isDone ? " true" : " false"); });
    }
    if (request == "scan") return readAll(client->scan({toBytes(words[1]), toBytes(words[2])}), "");
    if (request == "transact") return transact(words);
    if (request == "snapshot") return takeSnapshot(words[1] == "held");
    if (request == "read") return snapshotSteps->runFrom(words, 1);
    if (request == "release") return done(snapshot->release());
    if (request == "watch") return beginWatch(words);
    if (request == "read-past") return judgePast(readPast(words));
    if (request == "next") return nextEvents();
    if (request == "watches") return beginWatches(words);
    if (request == "others") return makeOthers(std::stoul(words[1]));
    if (request == "others-get") return getWithOthers(toBytes(words[1]));
    if (request == "look-up") {
      return done(io.getNetwork().parseAddress(words[1].c_str()).ignoreResult());
    }
    if (request == "notices") return countNotices();
    KJ_REQUIRE(request == "flood", "unknown request");
    return flood(words);
  }

  Result connect(const Words& words) {
    snapshotSteps.reset();
    snapshot.reset();
    watch.reset();
    txnWatch.reset();
    watches.clear();
    others.clear();
    client.reset();
    notices.clear();
    addresses = split(words[1], ',');
    options = {toTime(words[2]), toTime(words[3])};
    for (size_t at = 6; at < words.size(); at++) {
      Words option = split(words[at], '=');
      if (option[0] == "discover") options.discover = true;
      if (option[0] == "follow") options.followReplacedCluster = true;
      if (option[0] == "cluster") options.clusterId = option.at(1);
    }
    if (words[4] != "-") {
      options.security = std::make_shared<pinion::Tls>(words[4], words[5] == "-" ? "" : words[5]);
    } else if (words[5] != "-") {
      // Only the environment can give this client a token without a folder.
      setenv("PINION_TOKEN", words[5].c_str(), 1);
      options.security = pinion::Tls::fromEnvironment();
    }
    pinion::Options heard = options;
    heard.onNotice = [this](const pinion::Notice& notice) { notices[notice.kind]++; };
    client.emplace(io, addresses, heard);
    return std::string();
  }

  Result makeOthers(size_t count) {
    others.clear();
    Words rotated = addresses;
    while (others.size() < count) {
      others.emplace_back(io, rotated, options);
      std::rotate(rotated.begin(), rotated.begin() + 1, rotated.end());
    }
    return std::string();
  }

  Result getWithOthers(const std::string& key) {
    auto gets = kj::heapArrayBuilder<kj::Promise<void>>(others.size());
    for (const auto& other : others) gets.add(other.get(key).ignoreResult());
    return done(kj::joinPromises(gets.finish()));
  }

  // The client has no leases to lose.
  Result countNotices() {
    using Kind = pinion::Notice::Kind;
    auto counts = kj::str(" ", notices[Kind::FAILOVER], " 0 ", notices[Kind::UNDETERMINED]);
    return std::string(counts.cStr());
  }

  static Result readAll(pinion::Scan scan, std::string text) {
    return scan.next().then([scan, text = kj::mv(text)](const Page& page) mutable -> Result {
      if (page.empty()) return kj::mv(text);
      for (const auto& [key, value] : page) text += toWord(key) + toWord(value);
      return readAll(scan, kj::mv(text));
    });
  }

  Result beginWatch(const Words& words) {
    watch.reset();
    txnWatch.reset();
    pinion::Range range{toBytes(words[2]), toBytes(words[3])};
    if (words[1] == "raw") {
      return done(client->watch(range).then([this](const pinion::Watch& it) { watch = it; }));
    }
    auto begun = client->txnWatch(range);
    return done(begun.then([this](const pinion::TxnWatch& it) { txnWatch = it; }));
  }

  kj::Promise<void> readPast(const Words& words) {
    std::string key = toBytes(words[2]);
    pinion::Timestamp at = std::stoull(words[3]);
    if (words[1] == "watch") {
      auto begun = client->txnWatch(pinion::Range::prefix(key), at);
      return begun.then([](pinion::TxnWatch it) { return it.next().ignoreResult(); });
    }
    bool isGet = words[1] == "get";
    return client->takeSnapshot(at).then([key, isGet](pinion::Snapshot it) {
      if (isGet) return it.get(key).ignoreResult();
      return it.scan(pinion::Range::prefix(key)).next().ignoreResult();
    });
  }

  static Result judgePast(kj::Promise<void> read) {
    return read.then(
        [] { return std::string(" served"); },
        [](kj::Exception&& exception) {
          bool mayPass = pinion::errorOf(exception).value().kind == ErrorKind::UNAVAILABLE;
          return std::string(mayPass ? " retryable" : " final");
        });
  }

  Result nextEvents() {
    if (watch) return watch->next().then([](const Events& events) { return describe(events); });
    return txnWatch->next().then([](const std::vector<pinion::Commit>& commits) {
      std::string text;
      for (const auto& commit : commits) text += describe(commit.events);
      return text;
    });
  }

  static std::string describe(const Events& events) {
    std::string text;
    for (const auto& event : events) {
      bool isPut = event.kind == pinion::Event::Kind::PUT;
      text += toWord(event.key) + (isPut ? toWord(event.value) : " -");
    }
    return text;
  }

  Result transact(const Words& words) {
    return client->transact([this, &words](pinion::Transaction& txn) {
      auto steps = kj::heap<Steps>(Steps{txn, &txn, io.getTimer()});
      auto ran = steps->runFrom(words, 1);
      return ran.attach(kj::mv(steps));
    });
  }

  Result takeSnapshot(bool isHeld) {
    auto taken = isHeld ? client->holdSnapshot() : client->takeSnapshot();
    return done(taken.then([this](const pinion::Snapshot& it) {
      snapshot = it;
      snapshotSteps.emplace(Steps{*snapshot, nullptr, io.getTimer()});
    }));
  }

  Result beginWatches(const Words& words) {
    std::string key = toBytes(words[2]);
    auto begun = kj::heapArrayBuilder<kj::Promise<pinion::Watch>>(std::stoul(words[1]));
    while (!begun.isFull()) begun.add(client->watch({key, key + '\0'}));
    return done(kj::joinPromises(begun.finish()).then([this](kj::Array<pinion::Watch> all) {
      watches.assign(all.begin(), all.end());
    }));
  }

  // Runs a transaction that reads and writes its key, with so many levels of them within it.
  kj::Promise<void> nest(const std::string& key, int levels) {
    return client->transact([this, key, levels](pinion::Transaction& txn) {
      return txn.get(key).then([this, &txn, key, levels](const pinion::Value& /*old*/) {
        txn.put(key, "v");
        return levels == 0 ? kj::Promise<void>(kj::READY_NOW) : nest(key + "/", levels - 1);
      });
    });
  }

  Result flood(const Words& words) {
    bool isPut = words[2] == "put";
    auto key = std::make_shared<std::string>(words[2] == "next" ? "" : toBytes(words[3]));
    auto value = std::make_shared<std::string>(isPut ? toBytes(words[4]) : "");
    auto begin = [&](size_t number) {
      if (words[2] == "nest") return nest(*key + std::to_string(number), std::stoi(words[4]));
      if (words[2] == "next") return watches.at(number).next().ignoreResult();
      return isPut ? client->put(key, value) : client->get(key).ignoreResult();
    };
    // Done, undetermined and failed.
    auto counts = std::make_shared<std::array<size_t, 3>>();
    auto calls = kj::heapArrayBuilder<kj::Promise<void>>(std::stoul(words[1]));
    while (!calls.isFull()) {
      auto call = begin(calls.size());
      auto counted = call.then([counts] { counts->at(0)++; },
                               [counts](kj::Exception&& exception) {
                                 auto kind = pinion::errorOf(exception).value().kind;
                                 counts->at(kind == ErrorKind::UNDETERMINED ? 1 : 2)++;
                               });
      calls.add(counted.eagerlyEvaluate(nullptr));
    }
    return kj::joinPromises(calls.finish()).then([counts] {
      std::string text;
      for (size_t count : *counts) text += " " + std::to_string(count);
      return text;
    });
  }

  void taskFailed(kj::Exception&& exception) override { KJ_LOG(FATAL, exception); }

  kj::AsyncIoProvider& io;
  Words addresses;
  pinion::Options options;
  std::map<pinion::Notice::Kind, size_t> notices;
  std::optional<pinion::Client> client;
  std::vector<pinion::Client> others;
  std::optional<pinion::Snapshot> snapshot;
  std::optional<Steps> snapshotSteps;
  std::optional<pinion::Watch> watch;
  std::optional<pinion::TxnWatch> txnWatch;
  std::vector<pinion::Watch> watches;
  std::map<std::string, kj::Own<kj::PromiseFulfiller<void>>> cancels;
  kj::TaskSet tasks{*this};
};

}  // namespace

int main() try {
  auto io = kj::setupAsyncIo();
  auto input = io.lowLevelProvider->wrapInputFd(STDIN_FILENO);
  Adapter adapter(*io.provider);
  std::string chunk(size_t{64} << 10, '\0');
  std::string line;
  while (size_t size = input->tryRead(chunk.data(), 1, chunk.size()).wait(io.waitScope)) {
    std::string_view rest(chunk.data(), size);
    for (size_t end = 0; (end = rest.find('\n')) != std::string_view::npos;) {
      line += rest.substr(0, end);
      rest.remove_prefix(end + 1);
      adapter.start(std::exchange(line, {}));
    }
    line += rest;
  }
} catch (const kj::Exception& error) {
  std::cerr << error.getDescription().cStr() << '\n';
  return 1;
}
