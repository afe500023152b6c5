// A connection to a store, and conversions between text and `Data`.
#pragma once

#include "buffered.h"
#include "pinion.capnp.h"
#include "tls.h"

#include <capnp/rpc-twoparty.h>
#include <kj/async-io.h>
#include <kj/debug.h>

#include <iostream>
#include <string>

struct Store {
  explicit Store(kj::StringPtr address) : stream(connect(address)) {
    if (credentials.token.empty()) return;
    auto login = pinion.loginRequest();
    login.setToken(credentials.token.c_str());
    login.send().wait(scope);
  }

  kj::AsyncIoContext io = kj::setupAsyncIo();
  kj::WaitScope& scope = io.waitScope;
  Credentials credentials;
  kj::Own<kj::AsyncIoStream> stream;
  capnp::TwoPartyClient rpc{*stream};
  Pinion::Client pinion = rpc.bootstrap().castAs<Pinion>();

 private:
  kj::Own<kj::AsyncIoStream> connect(kj::StringPtr address) {
    auto connection = credentials.connect(io, address.cStr());
    // From version 1 on, the library reads and writes many messages at once by itself.
    if (CAPNP_VERSION_MAJOR >= 1) return connection;
    return kj::heap<BufferedStream>(kj::mv(connection));
  }
};

inline capnp::Data::Reader bytes(kj::StringPtr text) { return text.asBytes(); }
inline std::string text(capnp::Data::Reader data) { return {data.begin(), data.end()}; }
