// TLS with the folder of certificates that PINION_CERTS names, and the token to log in with.
#pragma once

#include "../../cpp/include/pinion/tls.h"

class Credentials {
  std::shared_ptr<pinion::Tls> tls = pinion::Tls::fromEnvironment();

 public:
  // Connects to HOST:PORT, with TLS if there is a folder.
  kj::Own<kj::AsyncIoStream> connect(kj::AsyncIoContext& io, std::string address) {
    auto resolved = io.provider->getNetwork().parseAddress(address.c_str()).wait(io.waitScope);
    if (!tls) return resolved->connect().wait(io.waitScope);
    return tls->connect(*resolved, address.substr(0, address.rfind(':'))).wait(io.waitScope);
  }

  std::string token = tls ? tls->token() : "";
};
