// What all cases share: a client, its event loop, and the keys of the case.
#pragma once

#include <pinion/client.h>

#include <iostream>

using pinion::ErrorKind;

inline constexpr kj::Duration PATIENCE = 60 * kj::SECONDS;

struct Case {
  Case(const std::string& name, const std::string& address)
      : prefix("app/1-" + name + "/"), address(address) {}

  pinion::Client connect() { return {*io.provider, {address}, {PATIENCE, PATIENCE}}; }

  template <typename Result>
  Result wait(kj::Promise<Result> promise) {
    return promise.wait(io.waitScope);
  }

  template <typename Result>
  pinion::Error errorOf(kj::Promise<Result> promise) {
    try {
      promise.wait(io.waitScope);
    } catch (const kj::Exception& exception) {
      return pinion::errorOf(exception).value();
    }
    KJ_FAIL_ASSERT("the call has succeeded");
  }

  // Lets the test act, while the event loop stands still.
  static void pause() {
    std::cout << "paused" << std::endl;
    std::cin.get();
  }

  std::string key(size_t number) const { return prefix + std::to_string(number); }

  // Gives each of so many keys itself as its value.
  void fill(size_t count) {
    std::vector<kj::Promise<void>> puts;
    for (size_t at = 0; at < count; at++) puts.push_back(client.put(key(at), key(at)));
    for (auto& put : puts) wait(kj::mv(put));
  }

  std::vector<kj::Promise<pinion::Value>> startGets(size_t count) const {
    std::vector<kj::Promise<pinion::Value>> gets;
    for (size_t at = 0; at < count; at++) gets.push_back(client.get(key(at)));
    return gets;
  }

  std::string prefix;
  std::string address;
  // Of a second store, if the case has one.
  std::string otherAddress;
  kj::AsyncIoContext io = kj::setupAsyncIo();
  pinion::Client client = connect();
};
