// TLS with the folder of certificates that PINION_CERTS names, and the token to log in with.
#pragma once

#include <kj/async-io.h>
#include <kj/compat/tls.h>
#include <kj/debug.h>
#include <kj/vector.h>

#include <cstdlib>
#include <fstream>
#include <sstream>
#include <string>

class Credentials {
 public:
  Credentials() {
    KJ_REQUIRE(token.empty() || !folder.empty(), "a token is sent only over TLS: set PINION_CERTS");
    if (folder.empty()) return;
    if (token.empty()) token = read("token");
    // Space around a token does not count.
    std::istringstream(token) >> token;

    // The library trusts only the first certificate of a text, and ca.crt may have several.
    kj::Vector<kj::TlsCertificate> authorities;
    std::string all = require("ca.crt");
    for (size_t at = 0; (at = all.find("-----BEGIN CERTIFICATE", at)) != all.npos; at++) {
      authorities.add(kj::StringPtr(all.c_str() + at));
    }
    kj::TlsContext::Options options;
    options.useSystemTrustStore = false;
    options.trustedCertificates = authorities.asPtr();
    kj::Own<kj::TlsKeypair> own;
    if (std::string chain = read("tls.crt"); !chain.empty()) {
      own = kj::heap(kj::TlsKeypair{kj::TlsPrivateKey(require("tls.key").c_str()),
                                    kj::TlsCertificate(chain.c_str())});
      options.defaultKeypair = *own;
    }
    context = kj::heap<kj::TlsContext>(kj::mv(options));
  }

  // Connects to HOST:PORT, with TLS if there is a folder.
  kj::Own<kj::AsyncIoStream> connect(kj::AsyncIoContext& io, std::string address) {
    auto resolved = io.provider->getNetwork().parseAddress(address.c_str()).wait(io.waitScope);
    if (folder.empty()) return resolved->connect().wait(io.waitScope);
    // Version 0.9 compares only names with a certificate, and no IP addresses.
    std::string host = address.substr(0, address.rfind(':'));
    if (host == "127.0.0.1" || host == "[::1]") host = "localhost";
    auto plain = resolved->connectAuthenticated().wait(io.waitScope);
    auto secure = context->wrapClient(kj::mv(plain), host.c_str()).wait(io.waitScope);
    auto name = kj::downcast<kj::TlsPeerIdentity>(*secure.peerIdentity).getCommonName();
    KJ_REQUIRE(name.startsWith("store-"), "the server's certificate is not a store's", name);
    return kj::mv(secure.stream);
  }

  std::string token = variable("PINION_TOKEN");

 private:
  static std::string variable(const char* name) { return getenv(name) ? getenv(name) : ""; }

  // A missing file is empty.
  std::string read(const char* name) const {
    std::ostringstream text;
    text << std::ifstream(folder + "/" + name).rdbuf();
    return text.str();
  }

  std::string require(const char* name) const {
    std::string text = read(name);
    KJ_REQUIRE(!text.empty(), "a file of PINION_CERTS is missing, empty or unreadable", name);
    return text;
  }

  std::string folder = variable("PINION_CERTS");
  kj::Own<kj::TlsContext> context;
};
