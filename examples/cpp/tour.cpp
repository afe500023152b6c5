// A tour of the client: keys that expire, a watch, a scan, transactions, and a snapshot.
#include <pinion/client.h>

#include <iostream>

static long balance(const pinion::Value& value) { return value ? std::stol(*value) : 100; }

// The client runs this again after a conflict, or after the loss of a store.
static kj::Promise<void> transfer(pinion::Transaction& txn) {
  return txn.getMany({"account/alice", "account/bob"}).then([&txn](const pinion::Values& found) {
    txn.put("account/alice", std::to_string(balance(found[0]) - 1));
    txn.put("account/bob", std::to_string(balance(found[1]) + 1));
  });
}

int main(int argc, char** argv) try {
  auto io = kj::setupAsyncIo();
  auto& scope = io.waitScope;
  pinion::Client client(*io.provider, {argv + 1, argv + argc});
  auto sessions = pinion::Range::prefix("session/");

  auto watch = client.watch(sessions).wait(scope);
  for (int number = 0; number < 3; number++) {
    client.put("session/" + std::to_string(number), "open", 60 * kj::SECONDS).wait(scope);
  }
  for (int seen = 0; seen < 3;) {
    for (const auto& event : watch.next().wait(scope)) {
      if (event.kind != pinion::Event::Kind::PUT) continue;
      std::cout << "changed " << event.key << '\n';
      seen++;
    }
  }

  auto scan = client.scan(sessions);
  for (auto page = scan.next().wait(scope); !page.empty(); page = scan.next().wait(scope)) {
    for (const auto& [key, value] : page) std::cout << key << ' ' << value << '\n';
  }
  std::cout.flush();

  for (int count = 0; count < 100; count++) client.transact(transfer).wait(scope);
  auto found = client.snapshot({"account/alice", "account/bob"}).wait(scope);
  std::cout << "alice " << balance(found[0]) << ", bob " << balance(found[1]) << '\n';
} catch (const kj::Exception& error) {
  std::cerr << error.getDescription().cStr() << '\n';
  return 1;
}
