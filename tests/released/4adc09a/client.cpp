// A client written for the schemas of 4adc09a, whose types are all in the global namespace.
//
//     client HOST:PORT

#include "pinion.capnp.h"

#include <capnp/rpc-twoparty.h>
#include <kj/async-io.h>
#include <kj/debug.h>

#include <cstdio>

static capnp::Data::Reader bytes(kj::StringPtr text) { return text.asBytes(); }

static void putAndGet(Raw::Client raw, kj::WaitScope& scope) {
  capnp::Request<PutRequest, DoneAnswer> put = raw.putRequest();
  put.setFamily(Family::DEFAULT);
  put.setKey(bytes("greeting"));
  put.setValue(bytes("hello"));
  KJ_ASSERT(put.send().wait(scope).which() == DoneAnswer::DONE);

  capnp::Request<GetRequest, GetAnswer> get = raw.getRequest();
  get.setKey(bytes("greeting"));
  auto found = get.send().wait(scope);
  KJ_ASSERT(found.getValue() == bytes("hello"));

  auto withoutKey = raw.getRequest().send().wait(scope);
  Error::Reader error = withoutKey.getError();
  KJ_ASSERT(error.which() == Error::INVALID_ARGUMENT, error.getMessage());
}

static void loadAndScan(Raw::Client raw, kj::WaitScope& scope) {
  BulkLoader::Client loader = raw.bulkLoadRequest().send().getLoader();
  for (int number = 0; number < 20; number++) {
    auto chunk = loader.putRequest();
    KeyValue::Builder pair = chunk.initPairs(1)[0];
    pair.setKey(bytes(kj::str("loaded-", number)));
    pair.setValue(bytes("value"));
    chunk.send().wait(scope);
  }
  KJ_ASSERT(loader.doneRequest().send().wait(scope).getPairs() == 20);

  capnp::Request<ScanRequest, ScanAnswer> scan = raw.scanRequest();
  scan.setStart(bytes("loaded-"));
  scan.setLimit(100);
  KJ_ASSERT(scan.send().wait(scope).getPage().getPairs().size() == 20);
}

static void administer(Admin::Client admin, kj::WaitScope& scope) {
  capnp::Response<StoreInfo> info = admin.infoRequest().send().wait(scope);
  auto split = admin.splitRequest();
  split.initKeys(1).set(0, bytes("m"));
  capnp::Response<RegionsAnswer> parts = split.send().wait(scope);
  Region::Reader region = parts.getPage().getRegions()[0].getRegion();
  KJ_ASSERT(region.getPeers()[0].getStoreId() == info.getStoreId());
}

int main(int argc, char** argv) {
  KJ_REQUIRE(argc == 2, "usage: client HOST:PORT");
  auto io = kj::setupAsyncIo();
  auto address = io.provider->getNetwork().parseAddress(argv[1]).wait(io.waitScope);
  auto stream = address->connect().wait(io.waitScope);
  capnp::TwoPartyClient connection(*stream);
  Pinion::Client pinion = connection.bootstrap().castAs<Pinion>();
  Raw::Client raw = pinion.rawRequest().send().getRaw();
  putAndGet(raw, io.waitScope);
  loadAndScan(raw, io.waitScope);
  administer(pinion.adminRequest().send().getAdmin(), io.waitScope);
  std::puts("done");
}
