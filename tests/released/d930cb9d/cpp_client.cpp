// A program for the headers of `d930cb9d`: client ADDRESS ADMIN_CERTS APP_CERTS
#include <pinion/client.h>
#include <pinion/cursor.h>
#include <pinion/error.h>
#include <pinion/tls.h>
#include <pinion/transaction.h>
#include <pinion/types.h>

#undef NDEBUG
#include <cassert>
#include <iostream>

using pinion::Client;
using pinion::ErrorKind;
using pinion::Range;

// These declarations are only compiled.
[[maybe_unused]] constexpr ErrorKind OTHER_KINDS[] = {
    ErrorKind::UNDETERMINED, ErrorKind::UNAVAILABLE,      ErrorKind::TIMED_OUT,
    ErrorKind::CONFLICT,     ErrorKind::INVALID_ARGUMENT, ErrorKind::TLS,
    ErrorKind::WATCH_LOST,   ErrorKind::CLOSED,           ErrorKind::FAILED};
[[maybe_unused]] constexpr auto REMOVE_RANGE = pinion::Event::Kind::REMOVE_RANGE;
static_assert(std::is_same_v<pinion::Values, std::vector<std::optional<std::string>>>);
static_assert(std::is_same_v<pinion::Scan, pinion::Cursor<pinion::Pair>>);
static_assert(std::is_convertible_v<std::shared_ptr<const std::string>, pinion::Bytes>);
static_assert(std::is_constructible_v<pinion::Tls, std::string, std::string>);
static_assert(std::is_constructible_v<Client, kj::AsyncIoProvider&, std::vector<std::string>>);

// A program may implement the interface, so it cannot get another pure method.
struct OwnSecurity : pinion::Security {
  kj::Promise<kj::Own<kj::AsyncIoStream>> connect(kj::NetworkAddress&, const std::string&) override;
  bool hasCertificate() const override;
  const std::string& token() const override;
};
static_assert(!std::is_abstract_v<OwnSecurity>);

static std::string pairs(pinion::Scan scan, kj::WaitScope& scope) {
  std::string found;
  for (auto page = scan.next().wait(scope); !page.empty(); page = scan.next().wait(scope)) {
    for (const auto& [key, value] : page) found += key + "=" + value + " ";
  }
  return found;
}

static pinion::Error failure(kj::Promise<void> call, kj::WaitScope& scope) {
  try {
    call.wait(scope);
  } catch (const kj::Exception& exception) {
    return pinion::errorOf(exception).value();
  }
  throw std::logic_error("the call has succeeded");
}

static void useRawKeys(const Client& client, kj::WaitScope& scope) {
  pinion::Bytes shared = std::make_shared<std::string>("1");
  assert(shared.view() == "1" && shared.size() == 1);
  client.put(std::string_view("raw/a"), shared, 1 * kj::HOURS).wait(scope);
  assert(client.get("raw/a").wait(scope) == "1");
  assert(!client.get("absent").wait(scope));
  assert(!client.compareAndSwap("raw/a", "0", "2").wait(scope));
  assert(client.compareAndSwap("raw/b", std::nullopt, "2").wait(scope));
  Range range = Range::prefix("raw/");
  assert(range.start == "raw/" && range.end == "raw0");
  assert(pairs(client.scan(range), scope) == "raw/a=1 raw/b=2 ");
  pinion::Pair pair = client.scan(range).next().wait(scope).at(0);
  assert(pair.key == "raw/a" && pair.value == "1");
  pinion::ScanOptions options{.reverse = true, .keysOnly = true, .pagePairsMax = 1};
  assert(pairs(client.scan({"raw/", "raw0"}, options), scope) == "raw/b= raw/a= ");
}

static void watchRawKeys(const Client& client, kj::WaitScope& scope) {
  pinion::Watch watch = client.watch(Range::prefix("seen")).wait(scope);
  client.put("seen", "1").wait(scope);
  pinion::Event event = watch.next().wait(scope).at(0);
  assert(event.kind == pinion::Event::Kind::PUT);
  assert(event.key == "seen" && event.value == "1" && event.end.empty());
  client.remove("seen").wait(scope);
  assert(watch.next().wait(scope).at(0).kind == pinion::Event::Kind::REMOVE);
}

static void transact(const Client& client, kj::WaitScope& scope) {
  auto create = [](pinion::Transaction& txn) { txn.put("a", "1"); };
  client.transact(create).wait(scope);
  client.transact(create, pinion::Isolation::SNAPSHOT).wait(scope);
  auto move = [](pinion::Transaction& txn) {
    return txn.get("a").then([&txn](pinion::Value value) {
      txn.remove("a");
      txn.put("b", value.value());
      return txn.getMany({"a", "b"});
    });
  };
  pinion::Values moved{std::nullopt, "1"};
  assert(client.transact(move, pinion::Isolation::SERIALIZABLE).wait(scope) == moved);
  assert(client.snapshot({"a", "b"}).wait(scope) == moved);
}

static void beRefused(const Client& client, kj::WaitScope& scope) {
  pinion::Error large = failure(client.put(std::string(5000, 'k'), ""), scope);
  assert(large.kind == ErrorKind::TOO_LARGE && large.code == "keyTooLarge");
  pinion::Error full = failure(client.put("full/more", "1"), scope);
  assert(full.kind == ErrorKind::DISK_FULL && full.code == "quotaExceeded");
  assert(full.quota == "full" && !full.message.empty());
}

int main(int argc, char** argv) {
  assert(argc == 4);
  auto io = kj::setupAsyncIo();
  auto& scope = io.waitScope;
  pinion::Options options{.timeout = 1 * kj::MINUTES, .failoverAfter = 1 * kj::MINUTES};
  options.security = std::make_shared<pinion::Tls>(argv[2]);
  Client admin(*io.provider, {argv[1]}, options);
  useRawKeys(admin, scope);
  watchRawKeys(admin, scope);
  transact(admin.withTimeout(2 * kj::MINUTES), scope);
  beRefused(admin, scope);

  setenv("PINION_CERTS", argv[3], 1);
  unsetenv("PINION_TOKEN");
  options.security = pinion::Tls::fromEnvironment();
  options.name = "job";
  options.lowPriority = true;
  Client app(*io.provider, {argv[1]}, options);
  app.put("app/key", "1").wait(scope);
  assert(failure(app.put("other", "1"), scope).kind == ErrorKind::PERMISSION_DENIED);
  std::cout << "done\n";
}
