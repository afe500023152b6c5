# The scheduler's records in the system region. No API: stores alone read and write them.
#
# During an upgrade an older store may be the scheduler. It keeps the fields that it does not know:
# see `system_records`. So this schema evolves by appending alone.

@0xe2a81d7c4f5b9036;

# `Label` and `Setting` are also in admin.capnp, which has no C++ namespace.
$import "/capnp/c++.capnp".namespace("pinion_system");

struct StoreSettings {
  # The stored key `\0d` and the store's id, big-endian: what an administrator has set.

  draining @0 :Bool;
  # The store's replicas move to other stores.
  labels @1 :List(Label);
  # Where the store stands: `zone`, `rack`, `host`.
  removed @2 :Bool;
  # The store has left the cluster, and its replicas were replaced. This is for good.
}

struct Label {
  name @0 :Text;
  value @1 :Text;
}

struct ClusterSettings {
  # The stored key `\0c`: settings of the scheduler that are not the default.

  values @0 :List(Setting);
  # Those that a store does not know are kept.
}

struct Setting {
  name @0 :Text;
  value @1 :UInt64;
}

struct PlacementRules {
  # The stored key `\0p`: rules for ranges of keys.

  rules @0 :List(PlacementRule);
  unsplit @1 :List(Text);
  # The names of the rules that forbid splits by load. An older store keeps this field when it
  # writes `rules`, but would drop a new field of a rule.
}

struct PlacementRule {
  name @0 :Text;
  startKey @1 :Data;
  endKey @2 :Data;
  # Stored keys. An empty end means no end.
  replicas @3 :UInt32;
  # 0 for as many as elsewhere.
  labels @4 :List(Label);
  # Replicas are only on stores with all of these.
  leaderLabels @5 :List(Label);
  # A voter on a store with all of these leads, if there is one.
  voters @6 :UInt32;
  # How many replicas vote at most; 0 for as many as an odd number allows.
  apartBy @7 :Text;
  # No two replicas are on stores with one value of this label. Empty if they may be.
}

struct TimestampBound {
  # The stored key `\0t`.

  boundMs @0 :UInt64;
  # All timestamps that were issued are of an earlier millisecond, and the next timestamp oracle
  # begins here. Since the Unix epoch.

  time @1 :TimeRecord;
  # Absent if only stores that do not know it have written the bound.

  cluster @2 :UInt64;
  spans @3 :List(TimeSpan);
  # The times in which the cluster of this id has issued timestamps, the oldest first. A store that
  # does not know them raises only the bound; the time up to the bound then counts as a span.
}

struct TimeSpan {
  fromMs @0 :UInt64;
  toMs @1 :UInt64;
  # `[fromMs, toMs)`, by the oracle's time.

  name @2 :UInt16;
  # If it is not 0, the logical part of the span's timestamps divided by 256 is this, or at least
  # 512.
}

struct TimeRecord {
  # How the oracle's time relates to the time that has passed. All values are milliseconds.

  boundMs @0 :UInt64;
  # The bound that was written with this. A store that does not know the record raises only the
  # outer bound; the difference then counts as time that has passed.

  marks @1 :List(Mark);
  # The oldest first. The last one is the moment of the write.

  wallMs @2 :UInt64;
  # The time of the stores' wall clocks at the last mark.

  agesFromMs @3 :UInt64;
  # Reads by age are refused if they reach before this time of the oracle.

  jumps @4 :List(Jump);
  # The latest jumps of the wall clocks.

  calendar @5 :List(Date);
  # When the timestamps were issued. An oracle that does not know this field drops it.

  struct Mark {
    oracleMs @0 :UInt64;
    uptimeMs @1 :UInt64;
    # Counts monotonic time while an oracle runs.
    realMs @2 :UInt64;
    # Also counts the short pauses between two oracles.
  }

  struct Date {
    # As in admin.capnp.
    ts @0 :UInt64;
    earliestMs @1 :UInt64;
    latestMs @2 :UInt64;
  }

  struct Jump {
    byMs @0 :Int64;
    uptimeMs @1 :UInt64;
    atStart @2 :Bool;
  }
}

struct SafePoints {
  # The stored key `\0g`.

  txn @0 :UInt64;
  # Transactions that began before this timestamp are refused.

  gc @1 :UInt64;
  # Versions that ended at or before this timestamp may be removed.
}

struct GcBarrier {
  # The stored key `\0h` and the owner's name.

  ts @0 :UInt64;
  # Snapshots at this timestamp and later ones stay readable.

  untilMs @1 :UInt64;
  # When it ends by itself, by the timestamp oracle's time: milliseconds since the Unix epoch.

  aheadOfUptimeMs @2 :Int64;
  # `untilMs` less this is the end in uptime (see `TimeRecord`), which stores go by if they know it.
}
