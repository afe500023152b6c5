// What only a C++ program can try. test_cases.py runs each case as `cases NAME ADDRESS…`, and
// also checks what the case has sent. The scripted store knows a case by the prefix of its keys.
#include "case.h"
#include "choosing.h"
#include "flow_control.h"
#include "steps.h"

#include <random>
#include <thread>

namespace {

void combined(Case& it) {
  it.fill(299);
  Case::pause();
  auto gets = it.startGets(300);
  for (size_t at = 0; at < 299; at++) KJ_ASSERT(it.wait(kj::mv(gets[at])) == it.key(at));
  KJ_ASSERT(!it.wait(kj::mv(gets[299])));
}

void ownErrors(Case& it) {
  it.fill(1);
  auto empty = it.client.get("");
  auto good = it.client.get(it.key(0));
  auto large = it.client.get(std::string(20000, 'k'));
  auto overMessage = it.client.get(std::string(size_t{33} << 20, 'k'));
  KJ_ASSERT(it.errorOf(kj::mv(empty)).kind == ErrorKind::INVALID_ARGUMENT);
  KJ_ASSERT(it.wait(kj::mv(good)) == it.key(0));
  auto refusal = it.errorOf(kj::mv(large));
  KJ_ASSERT(refusal.code == "keyTooLarge");
  KJ_ASSERT(refusal.message.rfind("the key has 20000 bytes; the limit is ", 0) == 0);
  KJ_ASSERT(it.errorOf(kj::mv(overMessage)).kind == ErrorKind::TOO_LARGE);
}

kj::Promise<void> putUntilRefused(Case& it) {
  return it.client.put(it.key(0), "value").then([&it] { return putUntilRefused(it); });
}

// The test has set a quota of one byte for the case's prefix.
void quota(Case& it) {
  pinion::Error error = it.errorOf(putUntilRefused(it));
  KJ_ASSERT(error.kind == ErrorKind::DISK_FULL);
  KJ_ASSERT(error.code == "quotaExceeded" && error.quota == "small");
}

// A batch's answer has room for two of these values.
void largeValues(Case& it) {
  std::string value(size_t{8} << 20, 'v');
  it.wait(it.client.put(it.key(0), value));
  std::vector<kj::Promise<pinion::Value>> gets;
  while (gets.size() < 4) gets.push_back(it.client.get(it.key(0)));
  for (auto& get : gets) KJ_ASSERT(it.wait(kj::mv(get)) == value);
}

void dropped(Case& it) {
  it.fill(4);
  Case::pause();
  auto gets = it.startGets(4);
  gets[0] = nullptr;
  { auto unsent = it.client.put(it.key(3), "dropped"); }
  // The batch is sent, and the test holds its answer back until the put has arrived.
  KJ_ASSERT(!gets[1].poll(it.io.waitScope));
  gets[1] = nullptr;
  it.wait(it.client.put(it.key(4), "release"));
  for (size_t at : {2, 3}) KJ_ASSERT(it.wait(kj::mv(gets[at])) == it.key(at));
}

void destroyed(Case& it) {
  auto client = std::make_optional(it.connect());
  it.wait(client->get(it.key(0)));
  Case::pause();
  auto sent = client->put(it.key(0), "sent");
  KJ_ASSERT(!sent.poll(it.io.waitScope));
  auto unsent = client->put(it.key(1), "unsent");
  client.reset();
  KJ_ASSERT(it.errorOf(kj::mv(sent)).kind == ErrorKind::UNDETERMINED);
  KJ_ASSERT(it.errorOf(kj::mv(unsent)).kind == ErrorKind::CLOSED);
}

// The read holds the last reference to the client's state.
void outlived(Case& it) {
  kj::Promise<pinion::Value> read = nullptr;
  it.errorOf(it.connect().transact([&](pinion::Transaction& txn) { read = txn.get(it.key(0)); }));
  read = nullptr;
}

// The function does not return the promise of its second change.
void pendingRead(Case& it) {
  kj::Promise<void> rest = nullptr;
  auto half = it.client.transact([&](pinion::Transaction& txn) {
    txn.put(it.key(0), "debit");
    rest = txn.get(it.key(1)).then([&](const pinion::Value&) { txn.put(it.key(1), "credit"); });
  });
  KJ_ASSERT(it.errorOf(kj::mv(half)).kind == ErrorKind::INVALID_ARGUMENT);
  KJ_ASSERT(it.errorOf(kj::mv(rest)).kind == ErrorKind::CLOSED);
  KJ_ASSERT(it.wait(it.client.snapshot({it.key(0), it.key(1)})) == pinion::Values(2));
}

void locks(Case& it) {
  auto lock = [&](size_t number, kj::Duration waitMax) {
    return it.client.transact(
        [&it, number, waitMax](auto& txn) { return txn.lock({it.key(number)}, waitMax); });
  };
  // Returns a transaction that has locked a key, and then waits for key 0 or for ever.
  auto hold = [&](size_t number) {
    auto [locked, tell] = kj::newPromiseAndFulfiller<void>();
    auto run = [&it, number, tell = kj::mv(tell)](pinion::Transaction& txn) mutable {
      return txn.lock({it.key(number)}).then([&](const pinion::Values&) -> kj::Promise<void> {
        tell->fulfill();
        if (number == 0) return kj::NEVER_DONE;
        return txn.lock({it.key(0)}).ignoreResult();
      });
    };
    auto holder = it.client.withTimeout(10 * PATIENCE).transact(kj::mv(run));
    it.wait(kj::mv(locked));
    return holder;
  };
  auto owner = hold(0);
  KJ_ASSERT(it.errorOf(lock(1, -1 * kj::SECONDS)).kind == ErrorKind::INVALID_ARGUMENT);
  int tries = 0;
  auto held = it.errorOf(it.client.transact([&](pinion::Transaction& txn) {
    tries++;
    return txn.lock({it.key(0)}, 1 * kj::MILLISECONDS);
  }));
  KJ_ASSERT(held.kind == ErrorKind::LOCK_HELD && held.code == "waitLimit" && tries == 1);
  // A transaction that is dropped while it waits frees its other locks.
  auto waiter = hold(1);
  KJ_ASSERT(it.errorOf(lock(1, 0 * kj::SECONDS)).kind == ErrorKind::LOCK_HELD);
  waiter = nullptr;
  KJ_ASSERT(it.wait(lock(1, PATIENCE)) == pinion::Values(1));
}

// The function goes on after it has dropped a read, with the change that was to follow it.
void droppedReads(Case& it) {
  int tries = 0;
  auto check = [&](std::function<kj::Promise<void>(pinion::Transaction&)> drop) {
    auto half = it.client.transact([&](pinion::Transaction& txn) {
      tries++;
      txn.put(it.key(0), "debit");
      return drop(txn);
    });
    KJ_ASSERT(it.errorOf(kj::mv(half)).kind == ErrorKind::CANCELLED);
    KJ_ASSERT(std::exchange(tries, 0) == 1);
    KJ_ASSERT(it.wait(it.client.snapshot({it.key(0), it.key(1)})) == pinion::Values(2));
  };
  check([&](pinion::Transaction& txn) {
    auto credit = txn.get(it.key(1)).then([&](pinion::Value) { txn.put(it.key(1), "credit"); });
    return credit.exclusiveJoin(kj::READY_NOW);
  });
  // The page has arrived when its promise is dropped.
  check([&](pinion::Transaction& txn) {
    auto page = txn.scan({it.key(1), it.key(1)}).next();
    return txn.get(it.key(1)).ignoreResult().attach(kj::mv(page));
  });
  // A scan that is left between its pages is no dropped read.
  it.wait(it.client.transact([&](pinion::Transaction& txn) {
    txn.put(it.key(0), "whole");
    return txn.scan(pinion::Range::prefix(it.prefix), {false, false, 1}).next().ignoreResult();
  }));
  KJ_ASSERT(it.wait(it.client.snapshot({it.key(0)})).front() == "whole");
}

// A task that the function's promise does not cover makes a change during the commit.
void lateChange(Case& it) {
  kj::Promise<void> late = nullptr;
  it.wait(it.client.transact([&](pinion::Transaction& txn) {
    txn.put(it.key(0), "debit");
    late = kj::evalLast([&] { txn.put(it.key(1), "credit"); }).eagerlyEvaluate(nullptr);
  }));
  KJ_ASSERT(it.errorOf(kj::mv(late)).kind == ErrorKind::CLOSED);
}

void swallowedError(Case& it) {
  auto blind = it.client.transact([&](pinion::Transaction& txn) {
    auto read = txn.getMany(std::vector<std::string>(257, it.key(0))).ignoreResult();
    return read.catch_([&](kj::Exception&&) { txn.put(it.key(0), "absent"); });
  });
  KJ_ASSERT(it.errorOf(kj::mv(blind)).kind == ErrorKind::TOO_LARGE);
  KJ_ASSERT(it.wait(it.client.snapshot({it.key(0)})) == pinion::Values(1));
}

// The function turns the loss of its connection into an error of its own.
void wrappedError(Case& it) {
  int tries = 0;
  it.wait(it.client.transact([&](pinion::Transaction& txn) {
    if (++tries == 1) Case::pause();
    return txn.get(it.key(0)).ignoreResult().catch_([](kj::Exception&&) { KJ_FAIL_ASSERT("own"); });
  }));
  KJ_ASSERT(tries == 2);
}

// A large commit that waits at the store for a lock leaves room for the commit of its owner.
void largeCommits(Case& it) {
  const auto& client = it.client;
  std::string value(size_t{3} << 20, 'v');
  kj::Promise<void> large = nullptr;
  int tries = 0;
  auto owner = [&](pinion::Transaction& txn) {
    return txn.get(it.key(0)).then([&](const pinion::Value&) {
      txn.put(it.key(0), "owner");
      // The first try loses, so the second one holds the key's lock.
      if (++tries == 1) return client.transact([&](auto& other) { other.put(it.key(0), "small"); });
      KJ_ASSERT(tries == 2);
      large = client.transact([&](auto& other) { other.put(it.key(0), value); });
      return it.io.provider->getTimer().afterDelay(100 * kj::MILLISECONDS);
    });
  };
  it.wait(client.transact(owner));
  it.wait(kj::mv(large));
}

// No get is sent again alone: its caller has gone, or its time is over when the answer is read.
template <bool isDropped>
void impatient(Case& it) {
  constexpr int timeoutMs = 100;
  it.fill(1);
  Case::pause();
  auto client = it.client.withTimeout(isDropped ? PATIENCE : timeoutMs * kj::MILLISECONDS);
  for (int round = 0; round < 3; round++) {
    std::array gets{client.get(it.key(0)), client.get(it.key(1))};
    gets[0].poll(it.io.waitScope);
    if (isDropped) {
      gets = {nullptr, nullptr};
    } else {
      std::this_thread::sleep_for(std::chrono::milliseconds(timeoutMs));
    }
    it.wait(it.client.remove(it.key(0)));
  }
}

void described(Case& it) {
  pinion::Options options{PATIENCE, PATIENCE};
  options.name = "c++ importer";
  options.lowPriority = true;
  pinion::Client low(*it.io.provider, {it.address}, options);
  it.wait(low.put(it.key(0), ""));
  Case::pause();
}

void idle(Case& it) {
  it.fill(1);
  Case::pause();
  it.wait(it.client.put(it.key(0), "after"));
}

void ownTimeout(Case& it) {
  it.fill(1);
  Case::pause();
  auto patient = it.client.get(it.key(0));
  auto hasty = it.client.withTimeout(200 * kj::MILLISECONDS).get(it.key(0));
  KJ_ASSERT(it.errorOf(kj::mv(hasty)).kind == ErrorKind::TIMED_OUT);
  Case::pause();
  KJ_ASSERT(it.wait(kj::mv(patient)) == it.key(0));
}

void pages(Case& it) {
  it.fill(5);
  auto scan = it.client.scan(pinion::Range::prefix(it.prefix), {true, true, 2});
  {
    auto untaken = scan.next();
    KJ_ASSERT(it.errorOf(scan.next()).kind == ErrorKind::INVALID_ARGUMENT);
    while (!untaken.poll(it.io.waitScope)) it.wait(it.client.get(it.key(0)));
  }
  std::string seen;
  for (auto page = it.wait(scan.next()); !page.empty(); page = it.wait(scan.next())) {
    for (const auto& [key, value] : page) seen += key.substr(it.prefix.size()) + value;
    seen += " ";
  }
  KJ_ASSERT(seen == "43 21 0 ", seen);
}

void transactions(Case& it) {
  auto inside = it.wait(it.client.transact([&it](pinion::Transaction& txn) {
    txn.put(it.key(0), "first");
    txn.put(it.key(1), "gone");
    txn.remove(it.key(1));
    auto read = txn.getMany({it.key(0), it.key(1)});
    txn.put(it.key(0), "second");
    return read;
  }));
  KJ_ASSERT((inside == pinion::Values{"first", std::nullopt}));

  // A change of a key that the first try has only read makes a serializable one run again.
  int tries = 0;
  auto copy = [&](pinion::Transaction& txn) {
    return txn.get(it.key(0)).then([&](const pinion::Value& value) {
      txn.put(it.key(1), value.value());
      if (++tries > 1) return kj::Promise<void>(kj::READY_NOW);
      return it.client.transact([&it](pinion::Transaction& other) { other.put(it.key(0), "new"); });
    });
  };
  it.wait(it.client.transact(copy, pinion::Isolation::SERIALIZABLE));
  KJ_ASSERT((it.wait(it.client.snapshot({it.key(0), it.key(1)})) == pinion::Values{"new", "new"}));
}

using pinion::Condition;
using pinion::Transaction;

// Commits a put, and returns its version.
pinion::Timestamp commit(Case& it, size_t number, const std::string& value) {
  it.wait(it.client.transact([&](Transaction& txn) { txn.put(it.key(number), value); }));
  return it.wait(it.client.snapshotVersioned({it.key(number)})).front().version;
}

void conditions(Case& it) {
  pinion::Timestamp version = commit(it, 0, "old");
  auto holds = [&](size_t checked, const Condition& condition, std::optional<size_t> changed) {
    auto committed = it.client.transact([&](Transaction& txn) {
      txn.check(it.key(checked), condition);
      if (changed) txn.put(it.key(*changed), "new");
    });
    return it.wait(committed.then([] { return true; }, [](kj::Exception&& exception) {
      pinion::Error error = pinion::errorOf(exception).value();
      KJ_ASSERT(error.kind == ErrorKind::FAILED && error.code == "conditionFailed", exception);
      return false;
    }));
  };
  KJ_ASSERT(holds(0, Condition::exists(), {}) && !holds(1, Condition::exists(), {}));
  KJ_ASSERT(holds(1, Condition::absent(), {}) && !holds(0, Condition::absent(), 1));
  KJ_ASSERT(holds(0, Condition::equals("old"), 2) && !holds(0, Condition::equals(""), 1));
  KJ_ASSERT(holds(0, Condition::unchangedSince(version), 0));
  KJ_ASSERT(!holds(0, Condition::unchangedSince(version), 1));
  auto found = it.wait(it.client.snapshot({it.key(0), it.key(1), it.key(2)}));
  KJ_ASSERT((found == pinion::Values{"new", std::nullopt, "new"}));
  auto twice = it.client.transact([&](Transaction& txn) {
    txn.check(it.key(0), Condition::exists());
    txn.check(it.key(0), Condition::absent());
  });
  KJ_ASSERT(it.errorOf(kj::mv(twice)).kind == ErrorKind::INVALID_ARGUMENT);
}

void versions(Case& it) {
  pinion::Timestamp first = commit(it, 0, "old");
  pinion::Timestamp second = commit(it, 1, "old");
  KJ_ASSERT(0 < first && first < second);
  auto found = it.wait(it.client.transact([&](Transaction& txn) {
    txn.put(it.key(1), "own");
    return txn.getVersioned({it.key(0), it.key(1), it.key(2)});
  }));
  KJ_ASSERT(found[0].value == "old" && found[0].version == first);
  KJ_ASSERT(found[1].value == "own" && found[1].version == 0);
  KJ_ASSERT(!found[2].value && found[2].version == 0);
}

// Returns the rest of a scan as text. A pair without a version has a star.
kj::Promise<std::string> describe(Case& it, pinion::TxnScan scan, const std::string& text = "") {
  return scan.next().then([&it, scan, all = text](auto page) mutable -> kj::Promise<std::string> {
    if (page.empty()) return all;
    for (const auto& [key, value, version] : page) {
      all += key.substr(it.prefix.size()) + value + (version == 0 ? "* " : " ");
    }
    return describe(it, scan, all);
  });
}

void snapshotScans(Case& it) {
  pinion::Timestamp first = commit(it, 0, "a");
  for (size_t number : {1, 2}) commit(it, number, "a");
  auto scan = it.client.txnScan(pinion::Range::prefix(it.prefix), {false, false, 1});
  KJ_ASSERT(it.wait(scan.next()).at(0).version == first);
  commit(it, 2, "later");
  KJ_ASSERT(it.wait(describe(it, scan)) == "1a 2a ");
  KJ_ASSERT(it.wait(it.client.txnScan({"a", "a"}).next()).empty());
  KJ_ASSERT(it.errorOf(it.client.txnScan({"b", "a"}).next()).kind == ErrorKind::INVALID_ARGUMENT);
}

void transactionScans(Case& it) {
  for (size_t number : {2, 3, 4, 6}) commit(it, number, "a");
  auto scanned = [&](pinion::ScanOptions options) {
    std::string text;
    auto undone = it.client.transact([&](Transaction& txn) {
      for (size_t number : {0, 1, 4, 5, 7, 8}) txn.put(it.key(number), "b");
      txn.remove(it.key(3));
      // The error keeps the changes from the next scan.
      txn.check(it.key(2), Condition::absent());
      auto all = describe(it, txn.scan({it.key(1), it.key(8)}, options));
      return all.then([&](const std::string& found) { text = found; });
    });
    KJ_ASSERT(it.errorOf(kj::mv(undone)).code == "conditionFailed");
    return text;
  };
  for (uint32_t pairs : {1, 2, 100}) {
    KJ_ASSERT(scanned({false, false, pairs}) == "1b* 2a 4b* 5b* 6a 7b* ", pairs);
    KJ_ASSERT(scanned({true, true, pairs}) == "7* 6 5* 4* 2 1* ", pairs);
  }
  auto late = it.wait(it.client.transact([](Transaction& txn) { return txn.scan({}); }));
  KJ_ASSERT(it.errorOf(late.next()).kind == ErrorKind::CLOSED);
}

// A key that appears in a scanned range makes a serializable transaction run again.
void phantom(Case& it) {
  std::vector<std::string> seen;
  auto count = [&](Transaction& txn) {
    return describe(it, txn.scan({it.key(0), it.key(5)})).then([&](const std::string& text) {
      seen.push_back(text);
      txn.put(it.key(9), text);
      if (seen.size() > 1) return kj::Promise<void>(kj::READY_NOW);
      return it.client.transact([&it](Transaction& other) { other.put(it.key(1), "a"); });
    });
  };
  it.wait(it.client.transact(count, pinion::Isolation::SERIALIZABLE));
  KJ_ASSERT((seen == std::vector<std::string>{"", "1a "}));
}

void commits(Case& it) {
  auto range = pinion::Range::prefix(it.prefix);
  auto watch = it.wait(it.client.txnWatch(range));
  it.wait(it.client.transact([&](Transaction& txn) {
    for (size_t number : {1, 0}) txn.put(it.key(number), "a");
  }));
  pinion::Commit both = it.wait(watch.next()).at(0);
  KJ_ASSERT(both.events.size() == 2 && both.events[0].key == it.key(0));
  pinion::Timestamp version = commit(it, 2, "b");
  auto resumed = it.wait(it.client.txnWatch(range, both.timestamp));
  pinion::Commit later = it.wait(resumed.next()).at(0);
  KJ_ASSERT(later.timestamp == version && later.events.at(0).value == "b");
  KJ_ASSERT(resumed.mark() >= version);

  // The mark of a quiet range moves on, and a watch from there misses nothing.
  pinion::Timestamp quiet = it.wait(it.client.takeSnapshot()).timestamp();
  auto waiting = resumed.next().eagerlyEvaluate(nullptr);
  while (resumed.mark() < quiet) it.wait(it.client.get(it.key(0)));
  pinion::Timestamp mark = resumed.mark();
  version = commit(it, 3, "c");
  KJ_ASSERT(both.timestamp <= watch.mark() && watch.mark() < later.timestamp);
  auto third = it.wait(it.client.txnWatch(range, mark));
  KJ_ASSERT(it.wait(third.next()).at(0).timestamp == version);

  auto early = it.client.txnWatch(range, version + (uint64_t{1} << 50));
  auto error = it.errorOf(early.then([](pinion::TxnWatch ahead) { return ahead.next(); }));
  KJ_ASSERT(error.code == "fromFuture" && !error.message.empty(), error.message.c_str());
}

void estimate(Case& it) {
  std::mt19937 random(1);
  std::string value(10'000, 0);
  for (size_t number = 0; number < 50; number++) {
    for (char& byte : value) byte = static_cast<char>(random());
    it.wait(it.client.put(it.key(number), value));
    commit(it, number, value);
  }
  pinion::Usage usage = it.wait(it.client.estimate(pinion::Range::prefix(it.prefix)));
  KJ_ASSERT(usage.isComplete && usage.keys > 0);
  KJ_ASSERT(750'000 < usage.bytes && usage.bytes < 2'000'000, usage.bytes);
  KJ_ASSERT(it.wait(it.client.estimate({"a", "a"})).bytes == 0);
  KJ_ASSERT(it.errorOf(it.client.estimate({"b", "a"})).kind == ErrorKind::INVALID_ARGUMENT);
}

// Ten times as many watches wait as a connection has places for.
void quietWatches(Case& it) {
  std::vector<kj::Promise<pinion::Watch>> begun;
  while (begun.size() < 2560) begun.push_back(it.client.watch(pinion::Range::prefix(it.prefix)));
  std::vector<pinion::Watch> watches;
  for (auto& watch : begun) watches.push_back(it.wait(kj::mv(watch)));
  Case::pause();
  std::vector<kj::Promise<std::vector<pinion::Event>>> polls;
  for (auto& watch : watches) polls.push_back(watch.next());
  it.fill(1);
}

void arguments(Case& it) {
  auto refuses = [&](const std::vector<std::string>& addresses, const pinion::Options& options) {
    auto made = kj::evalLater([&] { pinion::Client(*it.io.provider, addresses, options); });
    return it.errorOf(kj::mv(made)).kind == ErrorKind::INVALID_ARGUMENT;
  };
  for (const char* address : {"", "store", "store:", ":1", "store:0", "store:65536", "a:1,b:2"}) {
    KJ_ASSERT(refuses({address}, {}), address);
  }
  KJ_ASSERT(refuses({}, {}));
  KJ_ASSERT(refuses({it.address}, {0 * kj::SECONDS}));
  pinion::Options torn;
  torn.clusterId = "00000000000000ab";
  torn.followReplacedCluster = true;
  KJ_ASSERT(refuses({it.address}, torn));
  for (kj::Duration ttl : {-1 * kj::SECONDS, 0 * kj::SECONDS, 999 * kj::MICROSECONDS}) {
    KJ_ASSERT(it.errorOf(it.client.put(it.key(0), "", ttl)).kind == ErrorKind::INVALID_ARGUMENT);
  }
  it.wait(it.client.put(it.key(0), "", 1 * kj::MILLISECONDS));
  KJ_ASSERT(pinion::Range::prefix("a\x7f\xff").end == "a\x80");
  KJ_ASSERT(pinion::Range::prefix("\xff").end.empty());
}

// Returns the sizes of the messages in `bytes`, which arrive in random pieces, until an error.
std::vector<size_t> readFrames(Case& it, std::string_view bytes, std::mt19937& random) {
  auto pipe = kj::newTwoWayPipe();
  pinion::internal::Frames frames(kj::mv(pipe.ends[0]));
  kj::Promise<void> written = kj::READY_NOW;
  while (!bytes.empty()) {
    auto piece = bytes.substr(0, 1 + random() % (size_t{1} << random() % 16));
    written = written.then([&, piece] { return pipe.ends[1]->write(piece.data(), piece.size()); });
    bytes.remove_prefix(piece.size());
  }
  written = written.then([&] { pipe.ends[1]->shutdownWrite(); }).eagerlyEvaluate(nullptr);
  std::vector<size_t> sizes;
  kj::runCatchingExceptions([&] {
    for (;;) {
      auto message = it.wait(frames.readMessage());
      sizes.push_back(message->getRoot<capnp::AnyPointer>().targetSize().wordCount);
    }
  });
  return sizes;
}

void frames(Case& it) {
  for (unsigned seed = 0; seed < 200; seed++) {
    std::mt19937 random(seed);
    std::string bytes;
    std::vector<size_t> sizes;
    while (sizes.size() < 3) {
      capnp::MallocMessageBuilder message(1 + random() % 8, capnp::AllocationStrategy::FIXED_SIZE);
      auto root = message.initRoot<BatchGetRequest>();
      auto keys = root.initKeys(random() % 80);
      for (size_t at = 0; at < keys.size(); at++) keys.init(at, random() % (2 << seed % 12));
      sizes.push_back(root.totalSize().wordCount);
      auto words = capnp::messageToFlatArray(message);
      bytes.append(words.asChars().begin(), words.asChars().size());
    }
    KJ_ASSERT(readFrames(it, bytes, random) == sizes, seed);
    KJ_ASSERT(readFrames(it, bytes.substr(0, random() % bytes.size()), random).size() < 3, seed);
    bytes[random() % std::min<size_t>(bytes.size(), 400)] = static_cast<char>(random());
    for (size_t words : readFrames(it, bytes, random)) KJ_ASSERT(words < bytes.size() + 128, seed);
  }
}

}  // namespace

int main(int argc, char** argv) try {
  const std::map<std::string, void (*)(Case&)> cases = {
      {"arguments", arguments},
      {"busy_key", busyKey},
      {"cluster_ids", clusterIds},
      {"combined", combined},
      {"commits", commits},
      {"conditions", conditions},
      {"crowded_lock", crowdedLock},
      {"described", described},
      {"destroyed", destroyed},
      {"dropped", dropped},
      {"dropped_reads", droppedReads},
      {"estimate", estimate},
      {"frames", frames},
      {"free_keys", freeKeys},
      {"gone_callers", impatient<true>},
      {"hasty_callers", impatient<false>},
      {"held_puts", heldPuts},
      {"idle", idle},
      {"job_queue", jobQueue},
      {"kept_cluster", keptCluster},
      {"key_pauses", keyPauses},
      {"large_commits", largeCommits},
      {"large_values", largeValues},
      {"late_change", lateChange},
      {"late_write", lateWrite},
      {"leaderless", leaderless},
      {"locks", locks},
      {"lost_outcome", lostOutcome},
      {"notices", notices},
      {"outlived", outlived},
      {"own_errors", ownErrors},
      {"own_timeout", ownTimeout},
      {"pages", pages},
      {"pause_bounds", pauseBounds},
      {"pending_read", pendingRead},
      {"phantom", phantom},
      {"preferred", preferred},
      {"quiet_watches", quietWatches},
      {"quota", quota},
      {"rare_calls", rareCalls},
      {"replaced", replaced},
      {"small_window", smallWindow},
      {"snapshot_scans", snapshotScans},
      {"swallowed_error", swallowedError},
      {"together", together},
      {"transaction_scans", transactionScans},
      {"transactions", transactions},
      {"versions", versions},
      {"wrapped_error", wrappedError},
  };
  KJ_REQUIRE(argc == 3 || argc == 4, "usage: cases NAME ADDRESS [OTHER_ADDRESS]");
  Case it(argv[1], argv[2]);
  if (argc == 4) it.otherAddress = argv[3];
  cases.at(argv[1])(it);
} catch (const kj::Exception& error) {
  std::cerr << kj::str(error).cStr() << '\n';
  return 1;
}
