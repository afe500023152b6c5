// The calls of transactional keys: a transaction at one store, a snapshot read, and the question
// for a commit's outcome.
#pragma once

#include "dispatcher.h"
#include "pages.h"

namespace pinion::internal {

// The changes of a transaction, by key. An absent value removes the key.
using Changes = std::map<std::string, std::optional<Bytes>, std::less<>>;
// At most one for each key. A key without a change is only checked.
using Conditions = std::map<std::string, Condition, std::less<>>;
using Keys = std::vector<std::string>;

// What a key or a change adds to a request beside its bytes.
inline constexpr size_t ITEM_BYTES = 64;

inline size_t bytesOf(const Keys& keys) {
  size_t bytes = 0;
  for (const auto& key : keys) bytes += key.size() + ITEM_BYTES;
  return bytes;
}

inline void setKeys(capnp::List<capnp::Data>::Builder list, const Keys& keys) {
  for (size_t index = 0; index < keys.size(); index++) list.set(index, toData(keys[index]));
}

// An `Item` is a `Value` or a `Versioned`.
template <typename Item>
std::vector<Item> toItems(pinion_txn::GetAnswer::Reader answer, size_t count) {
  expect(answer.isResults());
  auto results = answer.getResults();
  expect(results.size() == count);
  std::vector<Item> items;
  for (auto found : results) {
    if constexpr (std::is_same_v<Item, Versioned>) {
      items.push_back({toValue(found), found.getCommitTs()});
    } else {
      items.push_back(toValue(found));
    }
  }
  return items;
}

inline Timestamp readCommit(pinion_txn::CommitAnswer::Reader answer) {
  expect(answer.isCommittedTs() && answer.getCommittedTs() != 0);
  return answer.getCommittedTs();
}

// Returns the commit's timestamp. The code `ROLLED_BACK` says that there will never be one.
inline kj::Promise<Timestamp> askOutcome(Dispatcher& dispatcher, kj::Duration timeout,
                                         uint64_t startTs, std::string key, uint64_t generation) {
  // A store that is cut off from the others uses all the time that it gets.
  kj::Duration tryMax = std::min(timeout / 4, 3 * kj::SECONDS);
  Plan plan{TrafficClass::READS, Effect::READ, Deadline(timeout), key.size(), tryMax};
  auto send = [startTs, key = kj::mv(key), generation](Connection& to, const Plan& plan) {
    checkGeneration(generation, to, ErrorKind::FAILED);
    auto request = to.txn().outcomeRequest(plan.sizeHint());
    request.initHeader().setTimeoutMs(plan.timeoutMs());
    request.setStartTs(startTs);
    request.setKey(toData(key));
    return request.send().dropPipeline();
  };
  return dispatcher.call<Timestamp>(kj::mv(plan), kj::mv(send), readCommit);
}

// A transaction at one store. It begins there with its first call, and is rolled back when the
// last reference to it goes.
class Session : public std::enable_shared_from_this<Session> {
 public:
  // One of the transactions that a connection may have open.
  struct Permit {
    std::shared_ptr<Connection> connection;
    std::shared_ptr<Work> work;
    kj::Own<kj::PromiseFulfiller<void>> release;
  };

  // Waits for a connection and for a permit. `generation` is that of an earlier try, or 0.
  static kj::Promise<std::shared_ptr<Session>> open(std::shared_ptr<Dispatcher> dispatcher,
                                                    Deadline deadline, Isolation isolation,
                                                    uint64_t generation) {
    auto admitted = dispatcher->start<Permit, Admission>(deadline, generation);
    return admitted.then([dispatcher = kj::mv(dispatcher), deadline, isolation](Permit permit) {
      return std::make_shared<Session>(dispatcher, kj::mv(permit), deadline, isolation);
    });
  }

  Session(std::shared_ptr<Dispatcher> dispatcher, Permit permit, Deadline deadline,
          Isolation isolation)
      : dispatcher(kj::mv(dispatcher)),
        permit(kj::mv(permit)),
        deadline(deadline),
        isolation(isolation) {}

  ~Session() {
    // A call that waits for a lock would keep the transaction alive, with its other locks.
    if (openLocks > 0 && permit.connection->isAlive()) {
      auto rollback = capability->rollbackRequest(capnp::MessageSize{4, 0});
      dispatcher->detach(rollback.send().ignoreResult());
    }
    dispatcher->keyPauses().leave(permit.work->lockedKey);
    permit.release->fulfill();
  }

  bool isUsable() const { return permit.connection->isUsable(); }

  const Opened& connection() const { return permit.connection; }

  // Of the present try. It is 0 before the first read.
  uint64_t startTs() const { return knownStartTs; }

  template <typename Item>
  kj::Promise<std::vector<Item>> get(Keys keys) {
    Plan plan = planFor(Effect::READ, bytesOf(keys));
    auto read = [this, count = keys.size()](pinion_txn::GetAnswer::Reader answer) {
      knownStartTs = answer.getStartTs();
      return toItems<Item>(answer, count);
    };
    auto send = [self = shared_from_this(), keys = kj::mv(keys)](Connection&, const Plan& plan) {
      auto request = self->transaction().getRequest(plan.sizeHint());
      setKeys(request.initKeys(keys.size()), keys);
      return request.send().dropPipeline();
    };
    return dispatcher->call<std::vector<Item>>(kj::mv(plan), kj::mv(send), read);
  }

  kj::Promise<Values> lock(Keys keys, std::optional<kj::Duration> waitMax) {
    bool isFirstStep = !hasStepped && !keys.empty();
    if (isFirstStep) {
      const std::string& smallest = *std::min_element(keys.begin(), keys.end());
      KeyPauses& pauses = dispatcher->keyPauses();
      auto refusal = pauses.refusal(smallest, deadline.timeout());
      if (refusal && !waitMax && !permit.work->isRetry) return refuse(*refusal);
      pauses.enter(permit.work->lockedKey, smallest);
    }
    Plan plan = planFor(Effect::READ, bytesOf(keys));
    auto read = [this, count = keys.size()](pinion_txn::GetAnswer::Reader answer) {
      openLocks--;
      knownStartTs = answer.getStartTs();
      return toItems<Value>(answer, count);
    };
    auto send = [self = shared_from_this(), keys = kj::mv(keys), waitMax, isFirstStep](
                    Connection&, const Plan& plan) {
      auto request = self->transaction().lockRequest(plan.sizeHint());
      setKeys(request.initKeys(keys.size()), keys);
      if (waitMax) {
        kj::Duration roundedUp =
            std::min(*waitMax, TRANSACTION_MAX) + 1 * kj::MILLISECONDS - 1 * kj::NANOSECONDS;
        request.setLimitsWait(true);
        request.setWaitMs(static_cast<uint32_t>(roundedUp / kj::MILLISECONDS));
      }
      self->openLocks++;
      using Answer = capnp::Response<pinion_txn::GetAnswer>;
      // The dispatcher owns this promise, which must not keep the session alive.
      auto note = [&pauses = self->dispatcher->keyPauses(), work = plan.work, isFirstStep,
                   timeout = plan.deadline.timeout()](Answer answer) {
        if (answer.isError()) noteLockError(pauses, *work, answer.getError(), isFirstStep, timeout);
        return answer;
      };
      return request.send().dropPipeline().then(kj::mv(note));
    };
    return dispatcher->call<Values>(kj::mv(plan), kj::mv(send), read);
  }

  kj::Promise<Page> scan(const PageQuery& query) {
    auto read = [this, query](pinion_txn::ScanAnswer::Reader answer) {
      knownStartTs = answer.getStartTs();
      return query.read(answer);
    };
    auto send = [self = shared_from_this(), query](Connection&, const Plan& plan) {
      auto request = self->transaction().scanRequest(plan.sizeHint());
      query.write(request);
      return request.send().dropPipeline();
    };
    return dispatcher->call<Page>(planFor(Effect::READ, query.bytes()), kj::mv(send), read);
  }

  // The query's `pagePairsMax` is the number of keys to lock.
  kj::Promise<Page> lockFree(const PageQuery& query) {
    auto read = [this, query](pinion_txn::ScanAnswer::Reader answer) {
      openLocks--;
      knownStartTs = answer.getStartTs();
      return query.read(answer);
    };
    auto send = [self = shared_from_this(), query](Connection&, const Plan& plan) {
      auto request = self->transaction().lockFreeRequest(plan.sizeHint());
      query.write(request);
      self->openLocks++;
      return request.send().dropPipeline();
    };
    return dispatcher->call<Page>(planFor(Effect::READ, query.bytes()), kj::mv(send), read);
  }

  // The changes and the commit are one call here, so that a commit never goes without its changes.
  kj::Promise<void> commit(Changes changes, Conditions conditions) {
    size_t bytes = 0;
    for (const auto& [key, value] : changes) {
      bytes += key.size() + (value ? value->size() : 0) + ITEM_BYTES;
    }
    for (const auto& [key, condition] : conditions) {
      bytes += (changes.count(key) > 0 ? 0 : key.size()) + condition.value.size() + ITEM_BYTES;
    }
    // A commit that only checks keys changes nothing, so its outcome is never in doubt.
    Plan plan = planFor(changes.empty() ? Effect::READ : Effect::COMMIT, bytes);
    return dispatcher->start<void, Commit>(kj::mv(plan), shared_from_this(), kj::mv(changes),
                                           kj::mv(conditions));
  }

  // Begins the next try, which first waits for the keys of the earlier ones.
  kj::Promise<void> restart() {
    auto send = [self = shared_from_this()](Connection&, const Plan& plan) {
      return self->transaction().restartRequest(plan.sizeHint()).send().dropPipeline();
    };
    auto read = [this](pinion_txn::DoneAnswer::Reader answer) {
      expect(answer.isDone());
      knownStartTs = 0;
    };
    return dispatcher->call<void>(planFor(Effect::READ, 0), kj::mv(send), read);
  }

 private:
  static constexpr kj::Duration TRANSACTION_MAX = 10 * kj::MINUTES;
  // The answers to the parts of a slow upload show that its connection is alive.
  static constexpr size_t PART_BYTES_MAX = size_t{256} << 10;

  // A key with a change, a condition, or both.
  struct Entry {
    const std::string* key;
    const std::optional<Bytes>* change;
    const Condition* condition;
  };

  // What one request writes.
  struct Part {
    std::vector<Entry> entries;
    size_t bytes = 0;
  };

  // Sends nothing. Its flight lasts as long as the permit.
  class Admission : public CallFor<Permit> {
   public:
    Admission(kj::PromiseFulfiller<Permit>& fulfiller, Deadline deadline, uint64_t generation)
        : CallFor(fulfiller, {TrafficClass::TRANSACTIONS, Effect::READ, deadline, 0}),
          generation(generation) {
      plan.work = std::make_shared<Work>(Work{generation != 0});
    }

    kj::Promise<void> send(Flight& flight) override {
      checkGeneration(generation, *flight.connection, ErrorKind::FAILED);
      auto [released, release] = kj::newPromiseAndFulfiller<void>();
      fulfill(Permit{flight.connection, flight.work, kj::mv(release)});
      // The caller may drop the permit before it becomes a session.
      return released.catch_([](kj::Exception&& /*dropped*/) {});
    }

   private:
    uint64_t generation;
  };

  class Commit : public CallFor<void> {
   public:
    Commit(kj::PromiseFulfiller<void>& fulfiller, Plan plan, std::shared_ptr<Session> session,
           Changes changes, Conditions conditions)
        : CallFor(fulfiller, kj::mv(plan)),
          session(kj::mv(session)),
          changes(kj::mv(changes)),
          conditions(kj::mv(conditions)) {}

    kj::Promise<void> send(Flight& flight) override {
      std::vector<Part> parts = split(changes, conditions);
      auto written = parts.size() == 1 ? session->write(parts[0]) : writeAll(parts, flight);
      auto commit = [transaction = session->transaction(), &flight]() mutable {
        auto request = transaction.commitRequest(capnp::MessageSize{4, 0});
        request.setObservedTs(flight.connection->observedTs());
        return request.send().dropPipeline();
      };
      // If one of several parts is denied, the others must not be committed.
      std::optional<decltype(commit())> answer;
      if (parts.size() == 1) answer = commit();
      // The commit may wait for a lock, whose owner needs slots for its own calls.
      auto committed = written.then([&dispatcher = *session->dispatcher, &flight,
                                     commit = kj::mv(commit), answer = kj::mv(answer)]() mutable {
        dispatcher.releaseBytes(flight);
        return answer ? kj::mv(*answer) : commit();
      });
      auto read = [&flight](pinion_txn::CommitAnswer::Reader answer) {
        flight.connection->noteCommit(readCommit(answer));
      };
      return await(flight, kj::mv(committed), read);
    }

   private:
    kj::Promise<void> writeAll(const std::vector<Part>& parts, const Flight& flight) {
      auto writes = kj::heapArrayBuilder<kj::Promise<void>>(parts.size());
      auto note = [&flight] { flight.connection->noteAnswerTo(flight.sentAt); };
      for (const Part& part : parts) {
        writes.add(session->write(part).then(kj::cp(note)).eagerlyEvaluate(nullptr));
      }
      return kj::joinPromises(writes.finish());
    }

    std::shared_ptr<Session> session;
    Changes changes;
    Conditions conditions;
  };

  // Fails a lock as the store would. Others may have the permit during the delay.
  kj::Promise<Values> refuse(const Error& refusal) {
    permit.release->fulfill();
    auto delayed = dispatcher->sleepUntil(now() + KeyPauses::delay(deadline.left()));
    return delayed.then([refusal]() -> kj::Promise<Values> { return toException(refusal); });
  }

  // Ends the count of a transaction that does not get its key, and may pause a key.
  static void noteLockError(KeyPauses& pauses, Work& work, pinion_txn::Error::Reader error,
                            bool isFirstStep, kj::Duration timeout) {
    bool isRefused = error.isLocked() && error.getCode() == KeyPauses::QUEUE_TOO_LONG;
    if (isFirstStep || isRefused) pauses.leave(work.lockedKey);
    if (!isRefused) return;
    Error refusal = failureOf(error, Effect::READ).error;
    pauses.noteRefusal(toString(error.getLocked().getKey()), refusal, timeout);
  }

  Plan planFor(Effect effect, size_t bytes) {
    hasStepped = true;
    return {TrafficClass::TRANSACTION_CALLS, effect, deadline, bytes, TIMEOUT_MAX,
            permit.connection, permit.work};
  }

  pinion_txn::Transaction::Client& transaction() {
    if (!capability.get()) {
      auto request = permit.connection->txn().beginRequest(capnp::MessageSize{8, 0});
      uint32_t timeoutMs = deadline.timeoutMs(TRANSACTION_MAX);
      request.setTimeoutMs(timeoutMs);
      Pause::noteTimeout(*permit.work, timeoutMs * kj::MILLISECONDS);
      if (permit.work->isRetry) {
        // A store admits a transaction with an age as a retry.
        int64_t ageUs = (deadline.timeout() - deadline.left()) / kj::MICROSECONDS;
        request.setAgeUs(static_cast<uint32_t>(std::clamp<int64_t>(ageUs, 1, UINT32_MAX)));
      }
      request.setSerializable(isolation == Isolation::SERIALIZABLE);
      capability = kj::heap(request.send().getTransaction());
    }
    return *capability;
  }

  // Returns at least one part.
  static std::vector<Part> split(const Changes& changes, const Conditions& conditions) {
    std::vector<Part> parts(1);
    auto add = [&](Entry entry) {
      size_t bytes = entry.key->size() + ITEM_BYTES;
      if (entry.change != nullptr && *entry.change) bytes += (*entry.change)->size();
      if (entry.condition != nullptr) bytes += entry.condition->value.size();
      size_t filled = parts.back().bytes;
      if (filled > 0 && filled + bytes > PART_BYTES_MAX) parts.emplace_back();
      parts.back().entries.push_back(entry);
      parts.back().bytes += bytes;
    };
    for (const auto& [key, change] : changes) {
      auto found = conditions.find(key);
      add({&key, &change, found == conditions.end() ? nullptr : &found->second});
    }
    for (const auto& [key, condition] : conditions) {
      if (changes.count(key) == 0) add({&key, nullptr, &condition});
    }
    return parts;
  }

  // The commit repeats the error of a failed write, except for a denial.
  kj::Promise<void> write(const Part& part) {
    auto request = transaction().writeRequest(planFor(Effect::READ, part.bytes).sizeHint());
    auto mutations = request.initMutations(part.entries.size());
    size_t index = 0;
    for (const auto& [key, change, condition] : part.entries) {
      auto mutation = mutations[index++];
      mutation.setKey(toData(*key));
      if (change == nullptr) {
        mutation.setCheck();
      } else if (*change) {
        mutation.setPut(toData((*change)->view()));
      } else {
        mutation.setDelete();
      }
      if (condition != nullptr) setCondition(mutation.initCondition(), *condition);
    }
    return request.send().ignoreResult().catch_([](kj::Exception&& exception) {
      if (isDenial(exception)) kj::throwFatalException(kj::mv(exception));
    });
  }

  static void setCondition(pinion_txn::Condition::Builder target, const Condition& condition) {
    switch (condition.kind) {
      case Condition::Kind::EXISTS: return target.setExists();
      case Condition::Kind::ABSENT: return target.setAbsent();
      case Condition::Kind::EQUALS: return target.setEquals(toData(condition.value));
      case Condition::Kind::UNCHANGED_SINCE: return target.setUnchangedSince(condition.since);
    }
  }

  std::shared_ptr<Dispatcher> dispatcher;
  Permit permit;
  Deadline deadline;
  Isolation isolation;
  kj::Own<pinion_txn::Transaction::Client> capability;
  uint64_t knownStartTs = 0;
  bool hasStepped = false;
  // The calls of `lock` and `lockFree` that were sent, and have not succeeded.
  size_t openLocks = 0;
};

}  // namespace pinion::internal
