# Transactions over all regions, with snapshot isolation or serializable.
#
# This schema is public API. It evolves by appending alone.
#
# Keys here are the caller's keys, without zone byte: 1 byte to 4 KiB, or what the server's setting
# `limits.key_max` says. A value has up to `limits.value_max` bytes. Raw and transactional keys are
# different keys, even if their bytes are the same.
#
# Most programs want `Txn`: the store runs their transactions, over any regions. `TxnKv` has the
# steps of the protocol, for clients that run transactions themselves.
#
# A transaction is known by its start timestamp, which `getTimestamps` issues. It reads a snapshot,
# locks the keys that it changes by `prewrite`, and is committed by `commit` at its primary key, or
# by the prewrites alone. Whoever meets a lock asks `checkTxnStatus` what became of its transaction.
# docs/transactions.md tells the whole story.
#
# Every call of `TxnKv` but `atomicWrite` may be sent again after its answer was lost.

@0x9d1c7e5b3a60f284;

# Several names here are also in common.capnp and raw.capnp, which have no C++ namespace.
$import "/capnp/c++.capnp".namespace("pinion_txn");

using Common = import "common.capnp";

interface TxnKv {
  # Each call is for keys of one region, and is done as a whole or not at all. Clients that know
  # where regions are name the region in the header.
  #
  # Any store answers a call that names no region. It forwards the call to the leader, and removes
  # the locks of transactions that have ended or expired. `get` and `atomicWrite` may then have keys
  # of several regions. The keys of the other calls must be in the region of the first one.

  get @0 GetRequest -> GetAnswer;
  # Reads keys.

  scan @1 ScanRequest -> ScanAnswer;
  # Reads a range of keys.

  prewrite @2 PrewriteRequest -> PrewriteAnswer;
  # Locks the keys that a transaction changes. In one phase, commits it.

  commit @3 CommitRequest -> DoneAnswer;
  # Makes a transaction's locks visible. At the primary key this decides about a transaction with
  # two-phase commit.

  batchRollback @4 KeysRequest -> DoneAnswer;
  # Rolls the caller's own transaction back on keys. A key that is locked for an async commit is
  # refused with `locked`: roll back a key that is not locked, then call `resolveLock`.

  checkTxnStatus @5 StatusRequest -> StatusAnswer;
  # What became of a transaction, asked at its primary key.

  checkSecondaryLocks @6 SecondaryLocksRequest -> SecondaryLocksAnswer;
  # Whether keys of a transaction with async commit are locked.

  resolveLock @7 ResolveLockRequest -> ResolveLockAnswer;
  # Commits or rolls back every lock that a transaction has in the region, some at a time. The
  # header must name the region.

  heartbeat @8 HeartbeatRequest -> HeartbeatAnswer;
  # Prolongs a transaction's life.

  refresh @9 RefreshRequest -> DoneAnswer;
  # Whether what a transaction has read is unchanged.

  atomicWrite @10 AtomicWriteRequest -> CommitAnswer;
  # Changes keys without a transaction, if conditions hold. After a lost answer nobody knows whether
  # it was done, and a second call would write over what others wrote meanwhile. With the condition
  # `unchangedSince` on each key the second call is refused if the first one was done.
  #
  # The store gets a fresh timestamp for the call. So whatever the header says, the write commits
  # above every timestamp that was issued before the call, and above every commit that had ended.

  scanLocks @11 ScanLocksRequest -> ScanLocksAnswer;
  # The locks in a range of keys.

  getTimestamps @12 (count :UInt32) -> TimestampAnswer;
  # Issues `count` consecutive timestamps, 1 to 65,536. No header: any store answers.

  safePoints @13 () -> SafePointsAnswer;
  # Which transactions and snapshots are still served. Any store answers.

  setGcBarrier @14 GcBarrier -> SafePointsAnswer;
  # Keeps what is visible at a timestamp, for as long as the owner renews the barrier. Any store
  # answers.

  getEach @15 GetEachRequest -> GetEachAnswer;
  # Reads keys for many transactions, each key at its own timestamp. It never waits, and may skip
  # any key: for example one that is locked, is on disk, was changed after its timestamp, or does
  # not fit the answer. Read a skipped key with `get`, which waits or says why it refuses.
  # Keys of other regions than the header's are read too, if the same core leads them.

  timestampAgo @16 (ageMs :UInt64) -> PastTimestampAnswer;
  # The timestamp of the state as it was so long ago. Subtracting from a timestamp gives a wrong one
  # after clocks were set. Refused if the age reaches over a pause of unknown length. The store that
  # leads the system region answers.

  clockReport @17 () -> ClockReportAnswer;
  # Trouble with the stores' wall clocks. The store that leads the system region answers.

  each @18 EachRequest -> EachAnswer;
  # Runs commands of many regions and transactions concurrently, each as its own call would. A
  # command that would wait for another transaction's lock is skipped: send it with its own call.

  outcome @19 (ticket :UInt64) -> CommandResult;
  # Waits for a command that `each` has answered with `pending`. A ticket is valid once, on the same
  # connection, for at least a minute; otherwise the answer is `undetermined`.

  lockKeys @20 LockRequest -> LockAnswer;
  # Takes pessimistic locks, in the order of the keys, and reads the newest versions. Transactions
  # get a key in the order in which they ask for it. The locks are only in the leader's memory: they
  # end with the transaction's prewrite of the key, with `unlockKeys`, with the leadership, and 3 s
  # after the last `lockKeys` or `renewLocks`. So they prevent conflicts, and prove nothing.

  renewLocks @21 HeldLocksRequest -> DoneAnswer;
  # Prolongs a transaction's pessimistic locks in a region, except for those that it releases.

  unlockKeys @22 HeldLocksRequest -> DoneAnswer;
  # Ends a transaction's pessimistic locks in a region, and its place in a queue.

  reportWait @23 WaitReport -> WaitAnswer;
  # Tells the deadlock detector whom a transaction waits for. A report counts for a second. The
  # store that leads the system region answers.

  prewriteComputed @24 PrewriteRequest -> PrewriteAnswer;
  # Like `prewrite`, and takes changes that the store computes. Their keys cause no conflict.

  claimKeys @25 ClaimRequest -> ClaimAnswer;
  # Takes the pessimistic locks of the first keys that have a value and that no other transaction
  # has or wants. It never waits. Read them with `lockKeys`. Only the region's leader answers.

  lease @26 LeaseRequest -> LeaseAnswer;
  # The part of `Txn.lease` that the store which leads the system region does. It lists no keys,
  # and `revoke` does not wait until they are deleted.

  admit @27 (regionId :UInt64, count :UInt32, timeoutMs :UInt32, waitMs :UInt32) -> AdmitAnswer;
  # Asks the core that has a region for leave to begin up to `count` transactions, which have about
  # `timeoutMs` each. It answers when the core has time for some, or with none after `waitMs`.
  # A client that finds a store slow asks before the first read or write of each transaction.
}

struct Header {
  # What every call says of itself.

  context @0 :Common.Context;
  # The region that the caller means. Without it, that of the call's first key, and of a reverse
  # scan's last keys. Then `keyNotInRegion` says that the call's keys are in several regions:
  # nothing was done, divide them.

  observedTs @1 :UInt64;
  # The largest timestamp that the caller was told by any store. What the call changes is committed
  # above it, so that one client's transactions keep their order. `atomicWrite` does not need it.

  issuedTs @2 :UInt64;
  # The largest timestamp that the caller knows to be issued. It advances the leader's clock, which
  # decides commit timestamps and lock expiry, and it can save a request to the oracle. A prewrite
  # may commit up to 1 ms below it, and further below without it: set `observedTs` too.
  # Pass only what `getTimestamps` has returned, or 0. The store believes a value up to a second
  # ahead of the oracle. With a made-up one, the region's next commits are in the future, and other
  # clients do not see them for that long.

  timeoutMs @3 :UInt32;
  # When the caller stops waiting; 0 is for ever. A store gives up a call that it forwards after a
  # minute at most; for 0, after 10 s and `lockWaitMs`. For 0, the time in which a large answer
  # waits for memory does not count.

  lockWaitMs @4 :UInt32;
  # How long the store waits for another transaction's lock before it answers `locked`: 10 s at
  # most, and not at all while it is busy.

  known @5 :List(KnownTransaction);
  # What the caller has learned about transactions whose locks it met, at most 64.
}

struct KnownTransaction {
  startTs @0 :UInt64;
  union {
    committedTs @1 :UInt64;
    # It is committed at this timestamp.

    notUntilTs @2 :UInt64;
    # It does not commit at or below this timestamp; the largest possible one: it is rolled back.
  }
}

struct LockInfo {
  # A lock that is in somebody's way.

  key @0 :Data;
  primary @1 :Data;
  # Where to ask what became of the transaction.

  startTs @2 :UInt64;
  ttlMs @3 :UInt64;
  # For how long the transaction lives after its start without a sign of its client. The largest
  # possible value marks a pessimistic lock, which only its leader ends.

  minCommitTs @4 :UInt64;
  # It commits at this timestamp or later.

  isAsync @5 :Bool;
  # It is committed as soon as all its keys are locked.
}

struct Error {
  # Why a call was not done. Of a refused call nothing is done.

  union {
    store @0 :Common.Error;
    # As raw calls are refused: `notLeader`, `epochNotMatch`, `serverBusy` …

    locked @1 :LockInfo;
    # Another transaction has locked a key. Ask what became of it, or come back.

    conflict :group {
      # A key was changed after the transaction's snapshot.
      key @2 :Data;
      startTs @3 :UInt64;
      # The transaction that changed it; 0 for none.
      commitTs @4 :UInt64;
    }

    committed @5 :UInt64;
    # The transaction of this call is committed already, at this timestamp.

    rolledBack @6 :Void;
    # The transaction of this call is rolled back already.

    lockNotFound @7 :Data;
    # This key has no lock of the transaction, and nothing is known of it there.

    commitTsTooLow @8 :UInt64;
    # The transaction commits at this timestamp or later.

    conditionFailed @9 :Data;
    # The condition on this key does not hold.

    refreshFailed @10 :Data;
    # This key was changed since it was read.

    tooOld @11 :UInt64;
    # Timestamps below this one are no longer served. It is `retryable` only for a transaction,
    # whose next try has a new snapshot.

    fromFuture @12 :UInt64;
    # The timestamp was never issued. This is the latest one.

    tooLarge :group {
      what @13 :Text;
      limit @14 :UInt64;
      got @15 :UInt64;
    }

    notANumber @18 :Data;
    # A computed change needs a number, and this key has another value.

    outOfBounds :group {
      # An addition would take the key's number out of its bounds.
      key @19 :Data;
      value @20 :Int64;
      amount @21 :Int64;
    }

    deadlock :group {
      # The transaction waited for this key in a cycle, and was its youngest member. It has ended.
      key @22 :Data;
      cycle @23 :List(UInt64);
      # The transactions of the cycle. Each waits for the next one.
    }

    leaseEnded @24 :UInt64;
    # This lease has ended, or was never granted.

    leaseForeign @25 :UInt64;
    # This lease is another user's.
  }

  retryable @16 :Bool;
  # For `Transaction` and `Txn.atomicWrite`: nothing was committed, and the transaction may succeed
  # if it is run again from its beginning, after a short pause.

  message @17 :Text;
  # For people.

  code @26 :Text;
  # As in `Common.Error`. With the kind `store`, it repeats the code of that error.
}

struct GetRequest {
  header @0 :Header;
  keys @1 :List(Data);
  # At most 256.

  readTs @2 :UInt64;
  # 0 reads the newest versions: without a question for a timestamp, all of one moment.

  fromReplica @3 :Bool;
  # Only for `Txn.get`: any replica may answer. The result is the same as the leader's.

  ageMaxMs @4 :UInt32;
  # Only for `Txn.get` with a `readTs` of 0: the snapshot may be so old.

  reserve @5 :Bool;
  # Only for `Txn.get` with a `readTs` of 0: this is the first read of a transaction, of which the
  # store keeps nothing. The answer has a `reservation`. `ageMaxMs` is ignored.
}

struct GetAnswer {
  union {
    results @0 :List(Found);
    # One for each key, in their order.

    error @1 :Error;
  }

  readTs @2 :UInt64;
  # The timestamp of the snapshot that was read. Only `Txn` and `Transaction` set it.

  startTs @3 :UInt64;
  # From `Transaction`: the start of its present try, for `Txn.outcome`. 0 from a store that lacks
  # that call.

  reservation @4 :Data;
  # After `reserve`: lets one transaction have `readTs` as its start and its snapshot, by
  # `Txn.commit` or `Txn.begin` on any connection to this store.
}

struct Found {
  union {
    notFound @0 :Void;
    value @1 :Data;
  }
  commitTs @2 :UInt64;
  # Since when the key has this value, or none; 0 if nothing is known of it.
}

struct GetEachRequest {
  header @0 :Header;
  gets @1 :List(KeyAt);
  # At most 64.
}

struct KeyAt {
  key @0 :Data;
  readTs @1 :UInt64;
  # Not 0.
}

struct GetEachAnswer {
  union {
    results @0 :List(FoundOrSkipped);
    # One for each get, in their order.

    error @1 :Error;
  }
}

struct FoundOrSkipped {
  union {
    skipped @0 :Void;
    notFound @1 :Void;
    value @2 :Data;
  }
  commitTs @3 :UInt64;
  # As in `Found`.
}

struct ScanRequest {
  header @0 :Header;
  start @1 :Data;
  end @2 :Data;
  # `[start, end)`; an empty end is that of all keys. A page of `TxnKv` ends with its region.

  readTs @3 :UInt64;
  limit @4 :UInt32;
  # Pairs at most; 0 is the store's own bound.

  bytesMax @5 :UInt32;
  # Bytes of keys and values at most; 0 is the store's own bound. The first pair always comes.

  reverse @6 :Bool;
  keysOnly @7 :Bool;

  fromReplica @8 :Bool;
  ageMaxMs @9 :UInt32;
  # Only for `Txn.scan`; as in `GetRequest`.

  scanId @10 :UInt32;
  # Only for `Transaction.scan`: the `id` of a `beginScan`, or 0 to see all writes so far.

  isForBackup @11 :Bool;
  # Only for `Txn.scan`: the page has the records of leases too. It needs the right to make backups,
  # and no prefix.
}

struct ScanAnswer {
  union {
    page :group {
      pairs @0 :List(Pair);
      resumeKey @1 :Data;
      # Where the range goes on: the start of the next call, or the end if `reverse` is set. Null
      # when all of it was seen.
      # A page without pairs may have one, too.
    }
    error @2 :Error;
  }

  readTs @3 :UInt64;
  startTs @4 :UInt64;
  # As in `GetAnswer`.
}

struct Pair {
  key @0 :Data;
  value @1 :Data;
  commitTs @2 :UInt64;
}

struct Mutation {
  key @0 :Data;
  union {
    put @1 :Data;
    # The key gets this value.

    delete @2 :Void;
    check @3 :Void;
    # The key stays as it is until the transaction commits.

    # The store computes the following changes from the key's newest value, in their order. `Txn`,
    # `Transaction` and `TxnKv.prewriteComputed` take them. Numbers are stored as decimal text.

    add @5 :Addition;
    append @6 :Data;
    max @7 :Int64;
    min @8 :Int64;
    # The key keeps the larger, or the smaller, of its number and this one. A key without a value
    # gets this one.

    # Only `Txn` and `Transaction` take the following changes. The commit fails with `leaseEnded` or
    # `leaseForeign` unless the lease lives and is the caller's.

    putLeased @9 :LeasedValue;
    # The key gets this value, and is deleted when the lease ends. Any later change of the key takes
    # it from the lease. A lease may have 100,000 keys of 512 bytes, and is `tooLarge` beyond.

    demandLease @10 :UInt64;
    # Changes nothing. `key` and `condition` must not be set.
  }
  condition @4 :Condition;
}

struct LeasedValue {
  value @0 :Data;
  lease @1 :UInt64;

  isLock @2 :Bool;
  # The put takes a lock. The end of the lease then deletes this key after all that are no locks.
  # Later puts with the same lease need not repeat it.
}

struct Addition {
  # Adds to a key's number. A key without a value counts as 0.

  amount @0 :Int64;
  min @1 :Int64 = -9223372036854775808;
  max @2 :Int64 = 9223372036854775807;
  # A sum outside of these bounds is refused with `outOfBounds`.
}

struct Condition {
  # What must hold of a key's newest version.

  union {
    none @0 :Void;
    exists @1 :Void;
    absent @2 :Void;
    equals @3 :Data;
    unchangedSince @4 :UInt64;
    # The key was not changed after this timestamp.
  }
}

struct PrewriteRequest {
  header @0 :Header;
  startTs @1 :UInt64;
  readTs @2 :UInt64;
  # The timestamp of the transaction's snapshot; not below `startTs`. 0 if the transaction has read
  # nothing: then no change of others is a conflict.

  primary @3 :Data;
  ttlMs @4 :UInt64;
  # For how long, from `startTs` on, nobody else may roll the transaction back; a day at most. One
  # that is prewritten 5 s after its start needs more than 5000. `heartbeat` prolongs it.

  mutations @5 :List(Mutation);
  # Of several changes of a key the last one counts. A key that has a condition or a check is
  # refused if it is named twice. A value may be empty.

  union {
    # How the transaction commits. All its calls say the same.

    twoPhase @6 :Void;
    async @7 :List(Data);
    # All keys but the primary key. Calls without the primary key may leave the list empty.

    onePhase @8 :Void;
    # The call names all keys of the transaction.
  }

  owned @9 :List(KeyAt);
  # Only for `prewriteComputed`: keys of `mutations` that the transaction has locked, each with the
  # `readTs` that came with its lock. The answer is `refreshFailed` if another transaction has
  # committed a change or a check of one since.

  isCounted @10 :Bool;
  # A store runs the transaction, and counts it in its metrics. Clients leave this unset.

  ageUs @11 :UInt32;
  retries @12 :UInt8;
  lockConflicts @13 :UInt8;
  deadlocks @14 :UInt8;
  # Optional, for the metrics: the time since the transaction's first try began, its earlier tries,
  # and those of them that gave way to a lock or in a deadlock. Each stops at its maximum.

  shrunkPrefixes @15 :List(Data);
  # The quotas with these prefixes do not refuse the call. Name the `quotaPrefix` of a refusal if
  # the keys and values that the whole transaction writes below it have fewer bytes than the values
  # that it deletes there, as they are at `readTs`. The store believes that. `Txn` and
  # `Transaction` measure it themselves.
}

struct PrewriteAnswer {
  union {
    minCommitTs @0 :UInt64;
    # The keys are locked. The transaction commits at this timestamp or later.

    committedTs @1 :UInt64;
    # In one phase: the transaction is committed.

    error @2 :Error;
  }
}

struct CommitRequest {
  header @0 :Header;
  startTs @1 :UInt64;
  commitTs @2 :UInt64;
  keys @3 :List(Data);
}

struct KeysRequest {
  header @0 :Header;
  startTs @1 :UInt64;
  keys @2 :List(Data);
}

struct DoneAnswer {
  union {
    done @0 :Void;
    error @1 :Error;
  }
}

struct BlockedReader {
  # Who has met a lock of a transaction, and asks about it.

  readTs @0 :UInt64;
  # It wants the transaction to commit above this timestamp, which must be issued.

  ttlMs @1 :UInt64;
  # Of the lock that it met.
}

struct StatusRequest {
  header @0 :Header;
  startTs @1 :UInt64;
  primary @2 :Data;
  reader @3 :BlockedReader;
  # Null if the transaction's own client asks. Then nothing is changed.
}

struct StatusAnswer {
  union {
    committedTs @0 :UInt64;
    rolledBack @1 :Void;
    locked @2 :LockInfo;
    # Its primary key is locked, and it commits above the reader.

    lockedAsync :group {
      # It is committed if these keys are locked too.
      lock @3 :LockInfo;
      secondaries @4 :List(Data);
    }

    notLocked @5 :Void;
    # Its primary key is not locked yet. If it will be, it commits above the reader.

    error @6 :Error;
  }
}

struct SecondaryLocksRequest {
  header @0 :Header;
  startTs @1 :UInt64;
  keys @2 :List(Data);
  reader @3 :BlockedReader;
}

struct SecondaryLocksAnswer {
  union {
    committedTs @0 :UInt64;
    rolledBack @1 :Void;
    allLocked @2 :UInt64;
    # The largest `minCommitTs` of the locks.

    notLocked @3 :Void;
    error @4 :Error;
  }
}

struct ResolveLockRequest {
  header @0 :Header;
  startTs @1 :UInt64;
  commitTs @2 :UInt64;
  # 0: the transaction is rolled back.
}

struct ResolveLockAnswer {
  union {
    resolved @0 :UInt64;
    # How many locks there were.

    error @1 :Error;
  }
  more @2 :Bool;
  # The region has more locks of the transaction: call again.
}

struct HeartbeatRequest {
  header @0 :Header;
  startTs @1 :UInt64;
  primary @2 :Data;
  ttlMs @3 :UInt64;
}

struct HeartbeatAnswer {
  union {
    ttlMs @0 :UInt64;
    error @1 :Error;
  }
}

struct RefreshRequest {
  header @0 :Header;
  startTs @1 :UInt64;
  fromTs @2 :UInt64;
  toTs @3 :UInt64;
  # Whether a key was changed after `fromTs` and not after `toTs`, by another transaction.

  keys @4 :List(Data);
  ranges @5 :List(Range);

  isCounted @6 :Bool;
  # As in `PrewriteRequest`.
}

struct Range {
  start @0 :Data;
  end @1 :Data;
}

struct AtomicWriteRequest {
  header @0 :Header;
  mutations @1 :List(Mutation);
  # Of several changes of a key the last one counts. A key that has a condition or a check is
  # refused if it is named twice. A value may be empty.
}

struct CommitAnswer {
  union {
    committedTs @0 :UInt64;
    error @1 :Error;
  }
}

struct ScanLocksRequest {
  header @0 :Header;
  start @1 :Data;
  end @2 :Data;
  startedBefore @3 :UInt64;
  # Only locks of transactions that began before this timestamp; 0 for all.

  limit @4 :UInt32;
}

struct ScanLocksAnswer {
  union {
    page :group {
      locks @0 :List(LockInfo);
      resumeKey @1 :Data;
      # As in `ScanAnswer`.
    }
    error @2 :Error;
  }
}

struct TimestampAnswer {
  union {
    issued :group {
      firstTs @0 :UInt64;
      txnSafePoint @1 :UInt64;
      # Transactions that began before it are refused.

      gcSafePoint @2 :UInt64;
      # Snapshots below it are no longer served.
    }
    error @3 :Common.Error;
  }
}

struct GcBarrier {
  owner @0 :Text;
  # A name of 1 to 256 bytes. A later barrier of the same owner replaces this one.

  ts @1 :UInt64;
  # Snapshots at this timestamp and later ones stay readable. Not below the txn safe point.

  ttlMs @2 :UInt64;
  # For how long; 0 removes the barrier. In answers what is left.
}

struct SafePointsAnswer {
  union {
    points :group {
      txn @0 :UInt64;
      # Transactions that began before it are refused.

      gc @1 :UInt64;
      # Snapshots below it are no longer served.

      barriers @2 :List(GcBarrier);

      holders @4 :List(Holder);
      # The users that hold snapshots with `Txn.hold`: the 100 with the oldest ones, in that order.
    }
    error @3 :Common.Error;
  }

  struct Holder {
    user @0 :Text;
    # Empty for administrators, and in a cluster without users.

    holds @1 :UInt32;
    oldestTs @2 :UInt64;
  }
}

struct PastTimestampAnswer {
  union {
    ts @0 :UInt64;
    error @1 :Common.Error;
  }
}

struct AdmitAnswer {
  union {
    count @0 :UInt32;
    # So many transactions may begin now. More than were asked for: the core is not overloaded.

    error @1 :Common.Error;
  }
}

struct ClockReportAnswer {
  union {
    report :group {
      jumps @0 :List(Jump);
      # The last four jumps of the time that most stores agree about, for a day. The oldest first.

      offsets @1 :List(Offset);
      # The stores whose clocks are more than 30 s from the oracle's time.
    }
    error @2 :Common.Error;
  }

  struct Jump {
    byMs @0 :Int64;
    # Negative if the clocks went back.

    agoMs @1 :UInt64;
    # For how long the cluster has run since.

    atStart @2 :Bool;
    # A new oracle found it. The cluster may have been down for that long instead.
  }

  struct Offset {
    storeId @0 :UInt64;
    aheadMs @1 :Int64;
  }
}

struct EachRequest {
  commands @0 :List(Command);
  # At most 64.

  patienceMs @1 :UInt32;
  # How long finished commands wait for the others, at most 1,000. After that the others are
  # answered with `pending`. A store that is stopping, or has 16,384 unused tickets on the
  # connection, waits for all.
}

struct Command {
  union {
    prewrite @0 :PrewriteRequest;
    resolveLock @1 :ResolveLockRequest;
  }
}

struct EachAnswer {
  union {
    results @0 :List(CommandResult);
    # One for each command, in their order.

    error @1 :Common.Error;
    # Nothing was done.
  }
}

struct CommandResult {
  union {
    skipped @0 :Void;
    pending @1 :UInt64;
    # The command is under way. This is the ticket for `outcome`.
    error @2 :Common.Error;
    prewrite @3 :PrewriteAnswer;
    resolveLock @4 :ResolveLockAnswer;
  }
}

struct LockRequest {
  header @0 :Header;
  # `lockWaitMs` is how long the call waits in queues.

  startTs @1 :UInt64;
  readTs @2 :UInt64;
  # The timestamp of the transaction's snapshot.

  keys @3 :List(Data);
  # At most 256.

  keysOnly @4 :Bool;
  # The answer has no versions.

  hasLocks @5 :Bool;
  # The transaction has locks from earlier calls. It then goes before waiters that have none.

  reportAfterMs @6 :UInt16;
  # Unless 0, the store may answer `waiting` when the call has waited so long with locks, whether of
  # this call or of earlier ones. The caller can then report a deadlock early.

  timeLeftMs @7 :UInt32;
  # Unless 0, the time that the whole transaction has left. The answer may then be `refused`.
}

struct LockAnswer {
  union {
    locked :group {
      readTs @0 :UInt64;
      # The versions are those of this timestamp, which is not below the request's. To use them, the
      # transaction moves its snapshot to exactly here, with `refresh` of what it has read.

      results @1 :List(Found);
      # For the keys in the order of their bytes, each key once. The list ends early when its values
      # have 64 KiB: read the other keys at `readTs`.
    }

    waiting :group {
      # The time to wait is over. The transaction keeps its locks, and for half a second its place
      # in the queue. Call again, after `reportWait` if it has locks.
      key @2 :Data;
      ownerTs @3 :UInt64;
      # The transaction that has the key; 0 if it is between two owners.
    }

    error @4 :Error;
    # `committed` or `rolledBack` if the transaction has ended. `locked` names a prewritten lock.

    refused @5 :Data;
    # The queue of this key is too long for `timeLeftMs`, judged by its recent owners. The
    # transaction is not in that queue, and keeps its other locks.
  }
}

struct ClaimRequest {
  header @0 :Header;
  startTs @1 :UInt64;
  keys @2 :List(Data);
  # At most 256, in the order in which they are tried.

  count @3 :UInt32;
  # How many of them the transaction wants.
}

struct ClaimAnswer {
  union {
    keys @0 :List(Data);
    error @1 :Error;
  }
}

struct HeldLocksRequest {
  header @0 :Header;
  startTs @1 :UInt64;
  key @2 :Data;
  # Any key of the region.

  releasedKeys @3 :List(Data);
  # For `renewLocks`, at most 256: the transaction gives up these locks, and its place in their
  # queues. It may ask for them again.
}

struct WaitReport {
  startTs @0 :UInt64;
  ownerTs @1 :UInt64;
  # The transaction that has the key. With its own `startTs`, a transaction withdraws its report.

  firstTs @2 :UInt64;
  # The `startTs` of the transaction's first try. It decides which one is the youngest.
}

struct WaitAnswer {
  union {
    cycle @0 :List(UInt64);
    # Empty if the transaction may wait on. Otherwise it is the youngest of these transactions, each
    # of which waits for the next one, and must give up its locks.

    error @1 :Common.Error;
  }
}

interface Txn {
  # Transactions that the store runs. Any store answers, for keys of any regions: it finds the
  # leaders, tries again, and gets past the locks of other transactions.
  #
  # Of a header only `timeoutMs` counts here: 10 s if it is 0, and a minute at most. For 0, the
  # time in which a large answer waits for memory does not count.
  #
  # After `undetermined`, `internal` or `corruption`, a commit may have succeeded. So it may after
  # an exception, unless that is `overloaded`, `unimplemented` or a denial. After every other error
  # it has not and never will, `timedOut` included.

  begin @0 BeginRequest -> (transaction :Transaction);
  # Begins a transaction. Send its first calls at once, without waiting for this answer.
  # A connection may hold 1,024 open transactions. Beyond that, `begin` and the calls that are
  # pipelined on it fail with an exception of the type `overloaded`. Of ended transactions that the
  # client has not released, the store keeps the last 1,024. A call on an older one fails with an
  # exception of the type `failed`, which says nothing about its commit.

  get @1 GetRequest -> GetAnswer;
  # Reads keys from one snapshot: that of `readTs`, or of now if it is 0.

  scan @2 ScanRequest -> ScanAnswer;
  # Reads a page of a range likewise. Pass the answer's `readTs` with the calls for further pages.

  atomicWrite @3 AtomicWriteRequest -> CommitAnswer;
  # Changes keys if all conditions hold: all of them, or none. It commits above every timestamp
  # that was issued before the call.

  regions @4 () -> (kv :TxnKv);
  # The same as `Pinion.txnKv`.

  deleteRange @5 DeleteRangeRequest -> DeleteRangeAnswer;
  # Deletes the first page of a range, in one transaction. Call again for the rest: the whole is not
  # atomic.

  outcome @6 OutcomeRequest -> CommitAnswer;
  # Finds out whether a transaction is committed, whichever store has run it. The error `rolledBack`
  # says that it is not and never will be: the question bars a commit that has not reached the key.
  # So it takes the right to write that key. No other error says anything about the transaction;
  # after the retention the answer may be `tooOld`.

  reserve @7 (header :Header) -> ReserveAnswer;
  # Issues a `startTs` for a later `begin` on this connection. So a transaction that reads nothing
  # has its name before its first call. The store keeps the last 1,024 that are unused.

  lease @8 LeaseRequest -> LeaseAnswer;
  # Grants, prolongs, ends or describes leases. docs/leases.md explains them. Each call may be sent
  # again: a lease whose grant was not heard ends by itself.

  commit @9 ReservedCommitRequest -> CommitAnswer;
  # Commits a transaction that has begun with a `reservation`. It does what `begin`, `get`, `write`
  # and `commit` would do together, and has their limits, rights and errors. The header has
  # the `timeoutMs` of `begin`, and the `observedTs` of `Transaction.commit`.
  #
  # Do not send it again: that is `rolledBack` even if the first has committed. Ask `outcome`.

  leasedKeys @10 ScanRequest -> ScanAnswer;
  # Like `scan`, for the keys of the range that have been put with a lease, whoever owns it. Values
  # are empty, and `commitTs` is that of the last such put: a key with a later version has left its
  # lease. Each call reads the keys of all leases, so ask for full pages. `reverse` is refused.

  hold @11 HoldRequest -> HoldAnswer;
  # Keeps a snapshot readable beyond the retention. Send the call again, to any store, to renew the
  # hold: it ends by itself within a minute. The answer is `tooOld` if the snapshot is gone, or is
  # older than both the retention and the cluster's setting `hold_max`. After any other error, try
  # the renewal again.
}

struct HoldRequest {
  header @0 :Header;

  id @1 :UInt64;
  # A random number. With `readTs` and the caller's user, it names the hold.

  readTs @2 :UInt64;
  # The snapshot, or 0 for that of now. To renew or release, pass the answer's `readTs`.

  release @3 :Bool;
  # Ends the hold, if it exists.

  user @4 :Text;
  # Only for `Link.holdSnapshot`: the caller's user. Empty for an administrator.
}

struct HoldAnswer {
  union {
    held :group {
      readTs @0 :UInt64;
      renewAfterMs @1 :UInt32;
      # A quarter of the time for which the hold lasts without a renewal.
    }
    error @2 :Error;
  }
}

struct ReservedCommitRequest {
  header @0 :Header;
  reservation @1 :Data;

  readKeys @2 :List(Data);
  # The keys that the transaction has read from its snapshot, 256 at most.

  mutations @3 :List(Mutation);
  # As in `Transaction.write`.

  strict @4 :Bool;
  serializable @5 :Bool;
  # As in `BeginRequest`.
}

struct OutcomeRequest {
  header @0 :Header;
  startTs @1 :UInt64;
  key @2 :Data;
  # Any key that the transaction changes. The two together are its name. At another key, the answer
  # is `rolledBack` even for a committed transaction.
}

struct ReserveAnswer {
  union {
    startTs @0 :UInt64;
    error @1 :Error;
  }
}

struct LeaseRequest {
  header @0 :Header;
  union {
    keepAlive @1 :List(UInt64);
    # Up to 4,096 leases. Each that is answered with `alive` lives for its time to live from when
    # the call was sent, unless it is revoked.

    grant @2 :UInt32;
    # A new lease with this time to live in milliseconds: a second to 30 days.

    revoke @3 :UInt64;
    # Ends a lease and deletes its keys. The answer describes it as it was before.

    describe @4 :UInt64;
    # A lease with a page of up to 1,024 of its keys.

    listAfter @5 :UInt64;
    # The caller's next leases after this id, 4,096 at most, without their keys.
    # For the highest id, `TxnKv.lease` answers with one ended lease. Its id is the timestamp since
    # which the cluster keeps leases: 0 if that is unknown, and the highest if it has had none.

    reload @6 :Void;
    # Makes the cluster read the records of leases anew, after a restore. Only for administrators.
  }

  user @7 :Text;
  # Only for `TxnKv.lease`: the user for whom the caller acts. Empty for an administrator, who may
  # use all leases.

  line @8 :LineRequest;
  # Stands in the line for a lock. Leave the union unset. The answer has the leases of `waiting`.
  # It has none if the store has too many lines: then act as the first.

  keysFrom @9 :Data;
  # For `describe`: where the page of keys begins. It is null for the first page.

  allowLarge @10 :Bool;
  # Only for `TxnKv.lease`, with the union unset: lets leases have more than 1,024 keys. The answer
  # has one ended lease if the cluster has adopted that format, and none if a store is too old.

  allowLockMarks @11 :Bool;
  # Like `allowLarge`, for the mark that `LeasedValue.isLock` sets.
}

struct LineRequest {
  # The waiters for a lock are leases, in the order of their ids. The first one puts the key when it
  # is absent, and then leaves the line. Lines are only in memory, so repeat the call every 750 ms.
  # It prolongs no lease. Others pass a waiter that no call has named for 10 s.

  key @0 :Data;
  # The lock. The caller needs the right to write it.

  waiting @1 :List(UInt64);
  # The caller's earliest waiters, up to 16. A lease stands in one line at most.

  leaving @2 :List(UInt64);
  # Up to 16 leases that wait no more. A lease that ends leaves by itself.

  waitMs @3 :UInt32;
  # How long the answer may wait while all of `waiting` live and none is first: 750 ms at most.
  # With 0 the call is a try, which passes the waiters that no call has named for 2 s. They stay in
  # the line. A waiter that will ask again sends 1 to get its answer at once.
}

struct LeaseAnswer {
  union {
    leases @0 :List(Lease);
    # Those that the request names, in their order, or the new one.

    error @1 :Error;
  }
}

struct Lease {
  id @0 :UInt64;
  union {
    ended @1 :Void;
    # It has ended, or was never granted. That is final.

    foreign @2 :Void;
    # It is another user's, and the call has not changed it.

    alive :group {
      ttlMs @3 :UInt32;
      leftMs @4 :UInt32;
      # It lives at least so long without a keep-alive.

      owner @5 :Text;
      # The user who has asked for it; empty for an administrator.

      keys @6 :List(Data);

      resumeKey @8 :Data;
      # The `keysFrom` of the next page. Null after the last.

      first @7 :Bool;
      # It is first in the `line` of the request.
    }
  }
}

struct DeleteRangeRequest {
  # If `start` and `end` are both null, the call is refused. To delete all keys, set them to empty.

  header @0 :Header;
  start @1 :Data;
  end @2 :Data;
  # `[start, end)`; an empty end is that of all keys.
}

struct DeleteRangeAnswer {
  union {
    page :group {
      deleted @0 :UInt64;
      resumeKey @1 :Data;
      # The start of the next call. Null when the range is done.
    }
    error @2 :Error;
  }
}

interface Transaction {
  # A transaction. Its snapshot is taken during `begin`. If that fails, its calls get the error. A
  # transaction that reads nothing, by `get`, `scan` or `check`, has no conflicts: it writes over
  # what others have committed meanwhile.
  #
  # Calls take effect in the order in which they are sent, so none has to wait for an answer.
  # Dropping the capability or the connection rolls the transaction back. A commit that has begun
  # runs to its end.
  #
  # After its end, calls are refused with `committed`, with `rolledBack`, or with the error that
  # ended it. A second `commit` gets the answer of the first.

  get @0 (keys :List(Data)) -> GetAnswer;
  # Reads up to 256 keys from the snapshot and the transaction's own writes, whose `commitTs` is 0.

  scan @1 ScanRequest -> ScanAnswer;
  # Reads a page of a range likewise. `header` and `readTs` are ignored.

  write @2 (mutations :List(Mutation)) -> DoneAnswer;
  # Keeps changes until the commit. A `write` that fails ends the transaction, and `commit` gets
  # its error. The commit checks conditions, against what others have committed. A key may have one
  # condition, which must come with its first change.
  #
  # A transaction may hold 16 MiB, or `Pinion.limits` if that is less, and is `tooLarge` beyond.
  # The transactions of a connection may hold as much together, and are `serverBusy` beyond. Each
  # change counts with its bytes and 128 more, less those of the change that it replaces. How
  # changes are packed into calls makes no difference. A key counts three times if it is locked.
  #
  # Each key or range that is read counts likewise, but only if `begin` has `serializable`. Other
  # transactions may read any amount. Once that is too much to track, whatever would move their
  # snapshot is a `conflict`: a `lock` of a changed key, or a write of one that was not read.

  commit @3 (serializable :Bool, observedTs :UInt64) -> CommitAnswer;
  # Commits. A transaction without writes gets the timestamp of its snapshot. `serializable` has the
  # effect of that option of `begin`; a store that lacks `Pinion.identity` ignores it. If the reads
  # were too many to track, a change of a key between them may fail the commit too.
  #
  # The commits of a connection are in order. A client with several connections passes its latest
  # commit as `observedTs`, and this one follows it. A store that lacks `Txn.commit` ignores that.

  rollback @4 () -> DoneAnswer;
  # Gives the transaction up. Refused if it is committed, or may be.

  lock @5 (keys :List(Data), isForRetry :Bool, limitsWait :Bool, waitMs :UInt32) -> GetAnswer;
  # Waits in line for up to 256 keys, and reads their newest values. Nobody else changes them before
  # the commit, or else it fails; a commit without writes checks no locks. The snapshot moves
  # forward if it must; the answer is `refreshFailed` if what was read before has changed by then.
  # It then has all that earlier owners have committed. An owner that has lost a lock cannot commit
  # writes once a later owner has. An error ends the transaction.
  #
  # A commit with writes fails the writers of its locked keys that have an older snapshot. A client
  # that takes locks by itself, to win its next try, sets `isForRetry`: these promise nothing.
  #
  # While a connection has as many calls in flight as it may, those that wait in line get `locked`.
  #
  # With `limitsWait`, the call waits for other transactions for `waitMs` at most, which may be 0.
  # After that the answer is `locked` with the code `waitLimit`, and is not `retryable`. The call
  # has then locked none of its keys, and the transaction goes on.
  #
  # If a queue is too long for the transaction's timeout, the answer is `locked` with the code
  # `queueTooLong`, and is not `retryable`. Any call of an attempt after `restart` can get it too.

  restart @6 () -> DoneAnswer;
  # Begins the next try of a transaction that has ended with a `retryable` error. It first waits in
  # line for the keys that earlier tries have written, checked or locked, so it does not lose them
  # again. From the third try on, or if it is serializable, it also does for those that were read,
  # under snapshot isolation only up to 1 MiB of them.
  # All tries share one `timeoutMs`. Each has its own `startTs`.

  lockFree @7 ScanRequest -> ScanAnswer;
  # Locks the first `limit` keys of a range that nobody has locked, 1 to 256, and reads their newest
  # values. It does not wait in line, so there may be fewer or none. It is like `lock` otherwise.
  # `header`, `readTs` and `bytesMax` are ignored, and the answer has no `resumeKey`.

  beginScan @8 (id :UInt32, start :Data, end :Data) -> DoneAnswer;
  # Begins a scan of `[start, end)`, with an `id` other than 0. A `scan` with that `scanId` shows
  # the transaction's writes as they are now. Its range must lie within that of the scan's previous
  # call. Only a scan that has a `write` between its beginning and its last page needs this.
  #
  # A change that a later one replaces still counts while an open scan has its key ahead. A store
  # that lacks this method ignores `scanId`.

  endScan @9 (id :UInt32) -> DoneAnswer;
  # Frees what the store keeps for a scan. The end of the try does that too.
}

struct BeginRequest {
  timeoutMs @0 :UInt32;
  # How long the transaction may take, with its commit: 10 s if 0, and 10 minutes at most. After
  # that it is rolled back, and its calls are `timedOut`.

  strict @1 :Bool;
  # The commit comes after everything that was committed before `commit` was called, by whomever,
  # and not only before `begin`. This costs the store another question for a timestamp.

  serializable @2 :Bool;
  # The commit fails if others have changed a key or a range that the transaction has read. The
  # default is snapshot isolation, where only changes of the keys that it writes make it fail.

  pessimistic @3 :Bool;
  # Each `get` is a `lock`, and the commit waits in line for the keys that it writes.

  fromReplica @4 :Bool;
  # Any replica may answer its reads. The results are the same as the leader's.

  signsOfLife @5 :Bool;
  # The client sends something on the connection once a second, such as `Pinion.limits`. The
  # transaction loses its locks 3 s after the last message. Without this option it keeps them until
  # its timeout or the end of the connection.

  startTs @6 :UInt64;
  # From `Txn.reserve`, or 0. Use it within seconds: the retention counts from its issue. The
  # snapshot is still taken now. With any other timestamp the transaction is `rolledBack`.

  reservation @7 :Data;
  # From `Txn.get`. The transaction has that read's snapshot, and `startTs` must be its `readTs`.
  # Repeat the earlier reads, so that the store knows them. If the reservation is used, too old or
  # another store's, the transaction is `rolledBack`.

  ageUs @8 :UInt32;
  # Optional, for the metrics: the time that earlier tries of the transaction have taken.
}
