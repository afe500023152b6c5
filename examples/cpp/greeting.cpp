// Puts a value under raw keys and reads each back. Then prints all raw keys of the cluster.
#include "store.h"

int main(int argc, char** argv) {
  KJ_REQUIRE(argc >= 4, "usage: greeting HOST:PORT VALUE KEY...");
  Store store(argv[1]);
  auto raw = store.pinion.rawRequest().send().getRaw();
  for (int i = 3; i < argc; i++) {
    auto put = raw.putRequest();
    put.setKey(bytes(argv[i]));
    put.setValue(bytes(argv[2]));
    auto done = put.send().wait(store.scope);
    KJ_REQUIRE(done.isDone(), done);

    auto get = raw.getRequest();
    get.setKey(bytes(argv[i]));
    auto found = get.send().wait(store.scope);
    KJ_REQUIRE(found.isValue(), found);
    std::cout << "got " << text(found.getValue()) << '\n';
  }

  kj::Array<kj::byte> start;
  do {
    auto scan = raw.scanRequest();
    scan.setStart(start);
    scan.setLimit(10);
    auto answer = scan.send().wait(store.scope);
    KJ_REQUIRE(answer.isPage(), answer);
    for (auto pair : answer.getPage().getPairs()) {
      std::cout << text(pair.getKey()) << ' ' << text(pair.getValue()) << '\n';
    }
    start = kj::heapArray<kj::byte>(answer.getPage().getResumeKey());
  } while (start.size() > 0);
}
