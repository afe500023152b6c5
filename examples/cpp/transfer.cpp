// Moves 10 from one account to another. A new account has 100.
#include "store.h"

int main(int argc, char** argv) {
  KJ_REQUIRE(argc == 4 && bytes(argv[2]) != bytes(argv[3]), "usage: transfer HOST:PORT FROM TO");
  Store store(argv[1]);
  auto txn = store.pinion.txnRequest().send().getTxn();
  for (int attempt = 0; attempt < 100; attempt++) {
    store.io.provider->getTimer().afterDelay(2 * attempt * kj::MILLISECONDS).wait(store.scope);
    auto transaction = txn.beginRequest().send().getTransaction();
    auto get = transaction.getRequest();
    get.setKeys({bytes(argv[2]), bytes(argv[3])});
    auto read = get.send().wait(store.scope);  // First round trip: begin and get.
    if (read.isError() && read.getError().getRetryable()) continue;
    KJ_REQUIRE(!read.isError(), read.getError());

    auto write = transaction.writeRequest();
    auto mutations = write.initMutations(2);
    for (int i : {0, 1}) {
      auto found = read.getResults()[i];
      long balance = found.isValue() ? std::stol(text(found.getValue())) : 100;
      balance += i == 0 ? -10 : 10;
      KJ_REQUIRE(balance >= 0, "the account has too little");
      mutations[i].setKey(bytes(argv[2 + i]));
      mutations[i].setPut(bytes(kj::str(balance)));
    }
    auto written = write.send();  // If this fails, so does the commit.
    auto commit = transaction.commitRequest().send().wait(store.scope);  // Second round trip.
    if (commit.isCommittedTs()) return 0;
    KJ_REQUIRE(commit.getError().getRetryable(), commit.getError());
  }
  KJ_FAIL_REQUIRE("too many attempts");
}
