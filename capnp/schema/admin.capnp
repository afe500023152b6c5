# What an administrator asks of a store.
#
# This schema is public API. It evolves by appending alone.

@0xcdd51854c77ea169;

using Common = import "common.capnp";
using Raw = import "raw.capnp";

interface Admin {
  regions @0 RegionsRequest -> RegionsAnswer;
  # The store's regions, in order of their keys.

  split @1 SplitRequest -> RegionsAnswer;
  # Splits the regions that own the keys, at the keys. A key that is a region's start already is
  # left as it is. Answers with the regions made and changed.

  info @2 () -> StoreInfo;

  statistics @3 () -> (text :Text);
  # Counters and gauges of the store: one `name value` a line, sorted by name. For people and
  # scrapers; the names are not API.

  stores @4 (knownVersion :UInt64, waitMs :UInt32) -> StoresAnswer;
  # The cluster's stores, in order of their ids.
  #
  # With `waitMs`, the store answers from its own copy of the list, as soon as that has another
  # version than `knownVersion`. Pass 0 first, and then the `version` of the last answer on this
  # connection. If nothing changes within `waitMs`, or a minute at most, the list is empty. A store
  # that is cut off from the others then answers `notLeader`.

  join @5 JoinRequest -> JoinAnswer;
  # Makes the caller a store of this cluster. A second call with the same token gives the same
  # answer, with its addresses as they are now.

  announce @6 AnnounceRequest -> Raw.DoneAnswer;
  # A store came back and listens on other addresses, or it leaves the cluster.

  changePeers @7 ChangePeersRequest -> RegionAnswer;
  # Changes who keeps a region: all changes or none. Answers with the region as it is after that.
  # The changes are under way in a joint configuration meanwhile, and go on when the caller does not
  # wait.

  transferLeader @8 TransferLeaderRequest -> Raw.DoneAnswer;
  # Makes the region's peer on another store its leader, and answers when it is elected. The error
  # is `notLeader` if a third peer is elected, or none in time, and `serverBusy` if the old leader
  # stays. The call may be repeated.

  region @9 RegionRequest -> RegionAnswer;
  # The region that a key is in.

  introduce @10 IntroduceRequest -> IntroduceAnswer;
  # A store of the cluster says how far its logs are. The answer tells it whether it has lost part
  # of them. For stores.

  standings @11 StandingsRequest -> StandingsAnswer;
  # How the store's peers of some regions stand. For stores.

  timestampOracle @12 () -> OracleAnswer;
  # The state of the timestamp oracle. The leader of the system region answers.

  scheduler @13 () -> SchedulerAnswer;
  # What the scheduler knows of the stores, what is wrong with regions, and what it does about it.
  # The leader of the system region answers, as in the calls that follow.

  explainRegion @14 (regionId :UInt64) -> ExplainAnswer;
  # Why a region is where it is.

  drainStore @15 DrainRequest -> DrainAnswer;
  # Moves all replicas of a store to other stores, or ends that.

  cancelOperator @16 (regionId :UInt64) -> Raw.DoneAnswer;
  # Ends what the scheduler does with a region.

  settings @17 SettingsRequest -> SettingsAnswer;
  # Changes a setting of the scheduler, if one is named. Answers with all of them.

  labelStore @18 LabelRequest -> Raw.DoneAnswer;
  # Says where a store stands. Voters of a region are kept apart by it.

  recover @19 RecoverRequest -> Raw.DoneAnswer;
  # A step with which a cluster goes on after most voters of regions are lost for good. Whoever
  # calls it has made sure of that.

  rules @20 RulesRequest -> RulesAnswer;
  # Changes the scheduler's rules for ranges of keys, if that is asked for. Answers with all.

  scatter @21 ScatterRequest -> ScatterAnswer;
  # Spreads the regions of a range of keys over the stores, or only says how they are spread.

  checkChange @22 CheckRequest -> CheckAnswer;
  # Refuses what another call would refuse, and changes nothing. The leader of the region answers to
  # a change of its peers, the leader of the system region to the others.

  load @23 () -> StoreLoad;
  # What the store's cores and replicas do. Each store answers for itself.

  ruleOptions @24 RuleOptions -> RuleOptionsAnswer;
  # Sets the options of a rule, if one is named. The leader of the system region answers with those
  # of all rules. A rule keeps its options until it is removed.

  merge @25 MergeRequest -> Raw.DoneAnswer;
  # Merges two neighbouring regions; the left one keeps its id. The leader of the system region
  # answers. Ask again after `serverBusy`: replicas may have to move first. `regionNotFound` names a
  # region that is new to the scheduler, or that is merged by now.

  moveToCore @26 MoveToCoreRequest -> RegionAnswer;
  # Moves this store's replica of a region to another core, and leaves it there for an hour.

  openRawCursor @27 OpenRawCursorRequest -> OpenRawCursorAnswer;
  # Pins the raw keys of a range as they are now, in all families, as far as the region of the
  # range's start reaches. The leader of that region answers. A core has 32 cursors at most.

  readRawCursor @28 ReadRawCursorRequest -> ReadRawCursorAnswer;
  # Reads a cursor's next page, on the store that opened it. The error is `staleCommand` if the
  # cursor is gone: its region has split, merged, or changed its core or leader, or the cursor was
  # not read for a minute.

  access @29 AccessChange -> AccessAnswer;
  # Changes users, roles, tokens, limits or quotas, if that is asked for. The leader of the system
  # region answers with all of them, after it has told the stores that it reaches within a second.

  security @30 () -> SecurityState;
  # How the store is secured. Each store answers for itself.

  maintenance @31 () -> MaintenanceAnswer;
  # The state of the store's scrub, why its writers are slowed, and its I/O backend. Each store
  # answers for itself.

  scrub @32 () -> Raw.DoneAnswer;
  # Lets the store begin a pass over its tables: now, or after the pass that is under way.

  health @33 (wantsTicket :Bool) -> HealthAnswer;
  # The faults that the store knows of first hand, as of the last second. Only another store may ask
  # for a ticket, with which it reaches a third store through this one.

  borders @34 BordersRequest -> BordersAnswer;
  # Why the borders were made at which some regions begin. The leader of the system region answers.

  restores @35 RestoresRequest -> RestoresAnswer;
  # Adds or removes the record of an unfinished restore, if one is named. The leader of the system
  # region answers with all of them.

  mend @36 MendRequest -> MendAnswer;
  # A step with which the store's replica of a region gets rid of damaged tables. Only
  # `pinion cluster recover` should make this call: a wrong order of steps lets old values return.

  clients @37 ClientsRequest -> ClientsAnswer;
  # The connections of all cores that match the request. Each store answers for itself.

  closeClients @38 ClientsRequest -> ClientsAnswer;
  # Closes all connections that match, whatever the `limit`, and answers with them. The request must
  # name a connection, a user, a name or an address. The caller's own connection stays open.

  storeSettings @39 () -> StoreSettingsAnswer;
  # The settings that are in effect on this store, and those that wait for its restart.

  reload @40 (dryRun :Bool) -> StoreSettingsAnswer;
  # Lets the store read its file of settings again, and answers with what has changed. A file with
  # an error changes nothing.

  usage @41 UsageRequest -> UsageAnswer;
  # Estimates how much one replica of each range holds, from the tables' indexes and the memtables.
  # Any store answers for the whole cluster. The caller needs the right to read each range.

  recordBackup @42 (ts :UInt64) -> Raw.DoneAnswer;
  # Records that the backup of this timestamp is complete, for the metric of the last backup's age.
  # Only the store that leads the system region answers this call and the next.

  gcHolders @43 () -> GcHoldersAnswer;
  # Who keeps old versions from garbage collection.

  time @44 () -> TimeAnswer;
  # The cluster's time, by which raw keys and tokens expire. Any store answers, for any user.

  calendar @45 () -> CalendarAnswer;
  # When the timestamps since the GC safe point were issued. Only the store that leads the system
  # region answers.
}

struct TimeBounds {
  # The cluster's time is between these two, in milliseconds since the Unix epoch. They differ while
  # the stores' clocks leave it in doubt.

  earliestMs @0 :UInt64;
  latestMs @1 :UInt64;
}

struct TimeAnswer {
  union {
    time @0 :TimeBounds;
    error @1 :Common.Error;
  }
}

struct Date {
  # When a timestamp was issued. The timestamps between two dates lie on a straight line.

  ts @0 :UInt64;
  earliestMs @1 :UInt64;
  latestMs @2 :UInt64;
  # As in `TimeBounds`.
}

struct CalendarAnswer {
  union {
    dates @0 :List(Date);
    # In the order of their timestamps. The last one was issued during the call.
    error @1 :Common.Error;
  }
}

struct GcHoldersAnswer {
  union {
    holders @0 :List(GcHolder);
    # The oldest first: 8 at most.
    error @1 :Common.Error;
  }
}

struct GcHolder {
  kind @0 :Text;
  # `barrier`, or `snapshot` for a user's holds of snapshots.
  owner @1 :Text;
  # The barrier's owner, or the user.
  ageMs @2 :UInt64;
  # The age of the timestamp that it keeps.
  isLong @3 :Bool;
  # Whether that is more than twice the retention.
}

struct UsageRequest {
  ranges @0 :List(UsageRange);
  # At most 1,024, which may overlap. Each covers raw and transactional keys.

  sampleBytes @1 :UInt64;
  # Unless it is 0, the answer has about one sample for each so many bytes of the ranges.

  wasteSampleBytes @2 :UInt64;
  # Unless it is 0, `bytes` leaves out what a compaction could remove now. The stores look up one
  # entry for each so many bytes. It is ignored for users with prefixes.
}

struct UsageRange {
  start @0 :Data;
  end @1 :Data;
  # The first key after the range. Empty is no end.
}

struct RangeUsage {
  range @0 :UsageRange;

  bytes @1 :UInt64;
  # Tables count as they are stored, and memtables without compression. Overwritten and deleted
  # values in tables count until a compaction removes them, unless a raw range deletion covers them.

  keys @2 :UInt64;

  transactionalBytes @3 :UInt64;
  # The part of `bytes` that belongs to transactional keys, with their past versions and locks.

  isComplete @4 :Bool;
  # False if no replica has answered for a part of the range. That part counts as empty.

  isOfLeaders @5 :Bool;
  # True if leaders have answered for all of the range. A follower may be behind.
}

struct UsageAnswer {
  union {
    estimate :group {
      ranges @0 :List(RangeUsage);
      # One for each range of the request, in their order.

      samples @1 :List(Data);
      # Byte strings within the ranges, sorted: keys, or the beginnings of keys as indexes have
      # them. At most 8,192, each cut at 512 bytes.

      missing @2 :List(UsageRange);
      # The first 64 parts for which no replica has answered. Their bounds are stored keys, like
      # those of regions.

      silentStoreIds @3 :List(UInt64);
      oldStoreIds @4 :List(UInt64);
      # If parts are missing: the stores that have not answered. `oldStoreIds` stays empty.
    }
    error @5 :Common.Error;
  }
}

struct ClientsRequest {
  # A connection must match all fields that are set.
  core @0 :UInt16;
  number @1 :UInt64;
  # One connection, unless `number` is 0.
  user @2 :Text;
  name @3 :Text;
  address @4 :Text;
  # An IP address, with or without a port.
  withStores @5 :Bool;
  # Whether the connections of stores match too. One that is named by its number always does.
  order @6 :Order;
  limit @7 :UInt32;
  # The answer has so many connections at most, and never over 50,000. 0 is no further limit.
  withClosed @8 :Bool;
  # Whether `clients` also lists programs that have closed several connections lately.

  enum Order {
    # The largest comes first.
    load @0;
    # Bytes a second, with 1 KiB more for each call.
    calls @1;
    bytes @2;
    memory @3;
    inFlight @4;
    age @5;
  }
}

struct ClientsAnswer {
  union {
    list :group {
      clients @0 :List(Client);
      matches @1 :UInt64;
      # How many connections match, with those beyond the limit.
      silentCores @2 :List(UInt16);
      # Cores that have not answered in time. Their connections are missing.
    }
    error @3 :Common.Error;
  }

  struct Client {
    core @0 :UInt16;
    number @1 :UInt64;
    # With the store and the core, it never names another connection, even after a restart.
    address @2 :Text;
    user @3 :Text;
    name @4 :Text;
    # Each is empty if there is none.
    storeId @5 :UInt64;
    # The store at the other end, or 0 for a client.
    ageMs @6 :UInt64;
    idleMs @7 :UInt64;
    # Since the peer has last sent something.
    callsInFlight @8 :UInt64;
    memoryBytes @9 :UInt64;
    callsPerSecond @10 :UInt64;
    bytesPerSecond @11 :UInt64;
    # Over the last three to four seconds, rounded up. Bytes count in both directions.
    calls @12 :UInt64;
    bytes @13 :UInt64;
    # Since the connection was opened.
    lowPriority @14 :Bool;
    callsDelayed @15 :UInt64;
    callsRefused @16 :UInt64;
    # By the limit of its user, since the connection was opened.
    closedConnections @17 :UInt64;
    # 0 for an open connection. Otherwise the entry is the sum of so many closed ones of one IP
    # address, user and name. It has the age of the first, and the number and port of the last.
  }
}

struct MendRequest {
  clusterId @0 :UInt64;
  toStoreId @1 :UInt64;
  regionId @2 :UInt64;
  step @3 :Step;
  token @4 :UInt64;
  # That of the answer to `begin`. The error is `staleCommand` if the tables have changed since.
  start @5 :Data;
  end @6 :Data;
  # A range of one column family. Each key is the family's byte and a stored key.
  isLost @7 :Bool;
  # Every replica has damage over this range.
  applied @8 :UInt64;
  # The latest position at which another replica has read `pairs`.
  pairs @9 :List(StoredPair);

  enum Step {
    check @0;
    # Reads all tables, and answers with their damage.
    begin @1;
    # The same, and copies the sound entries of damaged tables to new ones.
    read @2;
    # Answers with the first pairs of the range that no damage puts in doubt.
    write @3;
    # Gives the keys of the range that are in doubt the values of `pairs`, and deletes the others.
    finish @4;
    # Puts the new tables in the place of the damaged ones.
    announce @5;
    # The leader ends the watches of the range. For system keys, the store enters its addresses.
  }
}

struct StoredPair {
  key @0 :Data;
  value @1 :Data;
}

struct MendAnswer {
  union {
    done :group {
      damage @0 :List(Damage);
      token @1 :UInt64;
      version @2 :UInt64;
      # Of the region's epoch.
      applied @3 :UInt64;
      flushed @4 :UInt64;
      # The last entry that the replica has applied, and the last one that its tables have.
      pairs @5 :List(StoredPair);
      resume @6 :Data;
      # The first key that was not read, as in the request.
    }
    error @7 :Common.Error;
  }

  struct Damage {
    file @0 :Text;
    offset @1 :UInt64;
    what @2 :Text;
    start @3 :Data;
    end @4 :Data;
    # The keys that the damaged part may have had, as in the request. The range may be empty.
  }
}

struct MergeRequest {
  regionId @0 :UInt64;
  otherRegionId @1 :UInt64;
  dryRun @2 :Bool;
  # Only check the merge.
}

enum BorderCause {
  none @0;
  # The border stays.
  size @1;
  load @2;
  # A store has split there by itself, and the scheduler may merge there.
}

struct BordersRequest {
  regionIds @0 :List(UInt64);
  # 256 at most.
  newCause @1 :BorderCause;
  # Unless it is `none`, the borders first get this cause. `split` makes a border stay.
}

struct BordersAnswer {
  union {
    causes @0 :List(BorderCause);
    # One for each region of the request.
    error @1 :Common.Error;
  }
}

struct RestoresRequest {
  record @0 :Text;
  # One word of ASCII that says what is restored; none if empty.
  isUnfinished @1 :Bool;
  # Whether to add the record. Otherwise it is removed.
}

struct RestoresAnswer {
  union {
    records @0 :List(Text);
    error @1 :Common.Error;
  }
}

struct MoveToCoreRequest {
  regionId @0 :UInt64;
  core @1 :UInt16;
  dryRun @2 :Bool;
  # Only check the move.
}

struct ScatterRequest {
  startKey @0 :Data;
  endKey @1 :Data;
  # Stored keys, with zone byte. An empty end means no end.
  dryRun @2 :Bool;
  # Changes nothing.
}

struct ScatterAnswer {
  union {
    spread :group {
      regions @0 :UInt64;
      # How many regions have keys of the range.
      scattering @1 :UInt64;
      # How many of them are still to be spread.
      stores @2 :List(StoreShare);
    }
    error @3 :Common.Error;
  }
}

struct StoreShare {
  storeId @0 :UInt64;
  replicas @1 :UInt64;
  leaders @2 :UInt64;
}

struct CheckRequest {
  union {
    changePeers @0 :ChangePeersRequest;
    transferLeader @1 :TransferLeaderRequest;
    setting @2 :SettingsRequest;
    rules @3 :RulesRequest;
    labels @4 :LabelRequest;
  }
}

struct CheckAnswer {
  union {
    regionsToMove @0 :UInt64;
    # About how many regions would move because of the change, besides those that it names.
    error @1 :Common.Error;
  }
}

struct RulesRequest {
  union {
    none @0 :Void;
    # Changes nothing.
    set @1 :Rule;
    # Replaces the rules with its name, if there are any.
    remove @2 :Text;
    # Removes the rules with this name.
    setBoth @3 :List(Rule);
    # The same as `set` for two rules with one name: one for raw and one for transactional keys.
    # Both are set, or none.
  }
}

struct Rule {
  # What administrators want of the regions of a range of keys.

  name @0 :Text;
  startKey @1 :Data;
  endKey @2 :Data;
  # Stored keys, with zone byte. An empty end means no end.
  replicas @3 :UInt32;
  # How many stores keep a copy; 0 for as many as elsewhere.
  labels @4 :List(Label);
  # Replicas are only on stores with all of these.
  leaderLabels @5 :List(Label);
  # A voter on a store with all of these leads, if there is one.
  voters @6 :UInt32;
  # How many replicas vote at most; 0 for as many as an odd number allows.
  apartBy @7 :Text;
  # No two replicas are on stores with one value of this label. Empty if they may be.
}

struct RulesAnswer {
  union {
    rules @0 :List(Rule);
    error @1 :Common.Error;
  }
}

struct RecoverRequest {
  clusterId @0 :UInt64;
  toStoreId @1 :UInt64;
  # The store that is asked. Another one at its address refuses the call.
  step :union {
    newCluster :group {
      # The store belongs to another cluster from now on, together with the others that are left.
      id @2 :UInt64;
      idsFrom @3 :UInt64;
      # No smaller id is given to a region or a peer.
    }
    continueAlone :group {
      # This peer goes on as the only one of its region.
      regionId @4 :UInt64;
      peerId @5 :UInt64;
      keysFrom @9 :Data;
      keysTo @10 :Data;
      # Stored keys. It goes on with those of its keys that are in this range: later regions may
      # have the others.
      keysVersion @11 :UInt64;
      # Of its epoch, if it gives up keys.
    }
    emptyRegion :group {
      # The store makes an empty region for stored keys of which no copy is left.
      startKey @6 :Data;
      endKey @7 :Data;
      version @8 :UInt64;
      # Of the new region's epoch.
    }
  }
}

struct SettingsRequest {
  name @0 :Text;
  # The setting to change; none if empty.
  value @1 :UInt64;
  reset @2 :Bool;
  # It gets its default again, and `value` is not read.
}

struct SettingsAnswer {
  union {
    settings @0 :List(Setting);
    error @1 :Common.Error;
  }
}

struct Setting {
  name @0 :Text;
  value @1 :UInt64;
  default @2 :UInt64;
  unit @3 :Unit;
  about @4 :Text;

  enum Unit {
    seconds @0;
    percent @1;
    switch @2;
    # 0 for no, 1 for yes.
    milliseconds @3;
  }
}

struct LabelRequest {
  storeId @0 :UInt64;
  labels @1 :List(Label);
  # In the place of all that it had.
}

struct Label {
  name @0 :Text;
  value @1 :Text;
}

struct RegionsRequest {
  start @0 :Data;
  # First stored key (with zone byte) of interest; empty is the first.
  limit @1 :UInt32;
  # Regions at most; 0 is the server's bound.
}

struct RegionInfo {
  region @0 :Common.Region;
  core @1 :UInt16;
  # The core that the region is pinned to.
  leader @2 :Common.Peer;
  # Null when there is none.
  term @3 :UInt64;
  appliedIndex @4 :UInt64;
  approximateSizeBytes @5 :UInt64;
  # Of the data on disk and in memory.
  approximateKeys @6 :UInt64;
  peersPending @7 :List(UInt64);
  # Peers that lag behind or wait for a snapshot, by their ids. A peer that does not answer counts
  # as lagging. Filled by the leader alone.
  isLeader @8 :Bool;
  # The store that answers leads the region.
  waitsForVoters @9 :Bool;
  # Most of the region's voters have lost part of their logs. The region waits until all voters are
  # there, and goes on from the newest log; it may have lost writes.
  isDamaged @10 :Bool;
  # A table of the store's replica is damaged or missing, and some keys cannot be read there.
}

struct RegionAnswer {
  union {
    region @0 :RegionInfo;
    error @1 :Common.Error;
  }
}

struct RegionRequest {
  key @0 :Data;
  # A stored key, with zone byte.
}

struct RegionsAnswer {
  union {
    page :group {
      regions @0 :List(RegionInfo);
      resumeKey @1 :Data;
      # Null: these are all. Else ask again with this as `start`.
    }
    error @2 :Common.Error;
  }
}

struct SplitRequest {
  keys @0 :List(Data);
  # Callers' keys, without zone byte.

  transactional @1 :Bool;
  # Whether they are transactional keys; else they are raw keys.
}

struct StoreInfo {
  storeId @0 :UInt64;
  clusterId @1 :UInt64;
  version @2 :Text;
  # Of the program.
  cores @3 :UInt16;
  addresses @4 :List(Text);
  # Where each core listens, in the order of the cores.
  uptimeMs @5 :UInt64;
  replicas @6 :UInt16 = 3;
  # Voters that the store gives the regions which it leads, where there are as many stores; 0 if
  # that is left to the operator.
}

struct StoreRecord {
  # A store of the cluster.

  id @0 :UInt64;
  addresses @1 :List(Text);
  # Where each core listens, in the order of the cores.
  version @2 :UInt64;
  # Grows with each change of the record: of two, the larger is the newer.
  removed @3 :Bool;
  # The store was removed, and its replicas were replaced. It serves nothing any more.
}

struct StoresAnswer {
  union {
    stores @0 :List(StoreRecord);
    error @1 :Common.Error;
  }

  version @2 :UInt64;
  # After `waitMs`: for the next call's `knownVersion`.
}

struct JoinRequest {
  token @0 :UInt64;
  # Drawn by the joiner at random and kept before it asks, so that asking again is safe. Never 0.
  addresses @1 :List(Text);
  # Where each core of the joiner listens, in the order of the cores.
  knownFormats @2 :UInt64;
  # The stored formats that the joiner reads (docs/formats.md). It must know those of the cluster.
}

struct JoinAnswer {
  union {
    joined :group {
      clusterId @0 :UInt64;
      storeId @1 :UInt64;
      # The joiner's, never used before.
      stores @2 :List(StoreRecord);
      # All of the cluster, the joiner among them.
    }
    error @3 :Common.Error;
  }
}

struct AnnounceRequest {
  storeId @0 :UInt64;
  addresses @1 :List(Text);
  # Where each core listens now, in the order of the cores.
  leaves @2 :Bool;
  # The store leaves the cluster: its peers move to other stores. `addresses` is not read.
}

struct PeerChange {
  # What is to become of the region's peer on a store.

  storeId @0 :UInt64;
  kind @1 :Kind;

  enum Kind {
    addVoter @0;
    # A new voter, or the learner there becomes one.
    addLearner @1;
    # A new learner, or the voter there becomes one.
    remove @2;
    # The peer goes, and its data with it.
  }
}

struct ChangePeersRequest {
  regionId @0 :UInt64;
  changes @1 :List(PeerChange);
  # At least one, and one for a store at most.
}

struct TransferLeaderRequest {
  regionId @0 :UInt64;
  toStoreId @1 :UInt64;
}

struct StoreLife {
  # A store's time from one start to the next.

  id @0 :UInt64;
  # Drawn at the start.
  positions @1 :List(UInt64);
  # For each core the last durable group of its log, at the end of the life or as of now.
}

struct IntroduceRequest {
  # A store says how far its logs are.

  storeId @0 :UInt64;
  firstLife @1 :UInt64;
  # The number of the first life of the list.
  lives @2 :List(StoreLife);
  # Oldest first; the last one is the present one.
  doubtedPeers @3 :List(UInt64);
  # Peers of the store that may have forgotten what they promised. Their leaders replace them.
  clusterId @4 :UInt64;
  toStoreId @5 :UInt64;
  # The store that is asked. Another one at its address refuses the call.
}

struct IntroduceAnswer {
  union {
    whole @0 :Void;
    # The logs hold all that the answering store has heard of.
    wentBack :group {
      # They do not: this is what it remembers.
      number @1 :UInt64;
      life @2 :StoreLife;
    }
    error @3 :Common.Error;
  }
}

struct StandingsRequest {
  regionIds @0 :List(UInt64);
  clusterId @1 :UInt64;
  toStoreId @2 :UInt64;
  # The store that is asked. Another one at its address refuses the call.
}

struct Standing {
  # How a peer stands.

  peerId @0 :UInt64;
  storeId @1 :UInt64;
  region @2 :Common.Region;
  # As the peer knows it.
  isDoubted @3 :Bool;
  # The peer may have forgotten what it promised.
  lastTerm @4 :UInt64;
  lastIndex @5 :UInt64;
  # The last entry of its log.
}

struct OracleAnswer {
  union {
    oracle @0 :TimestampOracle;
    error @1 :Common.Error;
  }
}

struct TimestampOracle {
  storeId @0 :UInt64;
  # The store that issues timestamps.
  nowMs @1 :UInt64;
  # The oracle's time, in milliseconds since the Unix epoch.
  boundMs @2 :UInt64;
  # All timestamps that are issued are of an earlier millisecond, until this bound was raised.
  lastTs @3 :UInt64;
  # The last timestamp that was issued.
  issued @4 :UInt64;
  # How many were issued since the store became the oracle.
  clocks @5 :List(StoreClock);
  # The stores' wall clocks, as far as they were heard of in the last minute.
}

struct StoreClock {
  storeId @0 :UInt64;
  aheadMs @1 :Int64;
  # How far the store's wall clock is ahead of the oracle's time, in milliseconds.
}

struct SchedulerState {
  # Texts in it are for people and scripts: new ones may come.

  storeId @0 :UInt64;
  # The store that the scheduler runs on.
  isComplete @1 :Bool;
  # Whether it knows enough to plan.
  stores @2 :List(StorePlacement);
  operators @3 :List(Operator);
  # What it does now.
  ended @4 :List(Operator);
  # What it has done, the latest first: 1,000 at most.
  defects @5 :List(Defect);
  # Regions with which something is wrong, the worst first: 1,000 at most.
  defectsCount @6 :UInt64;
  # How many there are.
}

struct StorePlacement {
  storeId @0 :UInt64;
  state @1 :Text;
  # `serving`, `draining` or `leaving`.
  condition @2 :Text;
  # `up`, `slow`, `suspect`, `disconnected`, `down`, or `unheard`.
  silentMs @3 :UInt64;
  # For how long the store has sent no heartbeat.
  capacityBytes @4 :UInt64;
  usedBytes @5 :UInt64;
  regions @6 :UInt64;
  leaders @7 :UInt64;
  # When the running operators have ended.
  labels @8 :List(Label);
  shortages @9 :List(Text);
  # Each shortage of the store, such as a full disk, and the work that waits for it.
}

struct Placement {
  voters @0 :List(UInt64);
  learners @1 :List(UInt64);
  leader @2 :UInt64;
  # Ids of stores; 0 for no leader.
}

struct Operator {
  regionId @0 :UInt64;
  reason @1 :Text;
  from @2 :Placement;
  to @3 :Placement;
  ageMs @4 :UInt64;
  # Since it began.
  ending @5 :Text;
  # Empty while it runs.
}

struct Defect {
  regionId @0 :UInt64;
  what @1 :Text;
}

struct SchedulerAnswer {
  union {
    state @0 :SchedulerState;
    error @1 :Common.Error;
  }
}

struct ExplainAnswer {
  union {
    explanation :group {
      placement @0 :Placement;
      defect @1 :Text;
      # Empty if nothing is wrong.
      operator @2 :Operator;
      # Null if nothing is done.
      stores @3 :List(Rejection);
      # The stores without a replica.
    }
    error @4 :Common.Error;
  }
}

struct Rejection {
  storeId @0 :UInt64;
  why @1 :Text;
  # Why the store gets no replica; empty if it could.
}

struct DrainRequest {
  storeId @0 :UInt64;
  cancel @1 :Bool;
  # The store is to keep what it has, and gets its share again.
  dryRun @2 :Bool;
  # Nothing is changed.
  allowPartial @3 :Bool;
  # Drain the store even if some regions have no other place. Without this, nothing is changed then.
}

struct DrainAnswer {
  union {
    drain :group {
      isDraining @0 :Bool;
      # As of now.
      regions @1 :UInt64;
      leaders @2 :UInt64;
      usedBytes @3 :UInt64;
      # What is on the store.
      withoutPlace @4 :List(UInt64);
      # Regions that no other store can take: 1,000 at most.
    }
    error @5 :Common.Error;
  }
}

struct StandingsAnswer {
  union {
    standings @0 :List(Standing);
    # Of those regions that the store has a peer of.
    error @1 :Common.Error;
  }
}

struct RuleOptions {
  name @0 :Text;
  noSplitByLoad @1 :Bool;
  # Splits by load leave the rule's range alone.
}

struct RuleOptionsAnswer {
  union {
    options @0 :List(RuleOptions);
    error @1 :Common.Error;
  }
}

struct StoreLoad {
  # Rates are for one second, and are averaged with a half-life of 2 s.

  storeId @0 :UInt64;
  uptimeNs @1 :UInt64;
  bucketEndsNs @2 :List(UInt64);
  # The longest time in each bucket but the last, which has no end.
  cores @3 :List(CoreLoad);
  replicas @4 :List(Replica);
  # Those with load, the busiest first: 16,384 at most.
  contendedKeys @5 :List(ContendedKey);
  # The keys with the most conflicts and lock waits, in that order: 64 at most.

  struct CoreLoad {
    core @0 :UInt16;
    isStalled @1 :Bool;
    # It has not answered within a second, and `calls` is empty.
    busyUs @2 :UInt64;
    # It runs, or waits for a processor.
    processorUs @3 :UInt64;
    calls @4 :List(CallTimes);
    transactions @5 :TxnCounts;
    # Null if the core has stalled.
    forwarded @6 :UInt64;
    # The calls that it has passed on to leaders since the store's start. Valid with `transactions`.
  }

  struct TxnCounts {
    # All count from the store's start.

    commits @0 :CallTimes;
    # By the time since their transactions' first tries began.
    aborts @1 :UInt64;
    conflicts @2 :UInt64;
    # The aborts that another transaction has caused.
    retries @3 :UInt64;
    lockWaits @4 :UInt64;
    deadlocks @5 :UInt64;
  }

  struct ContendedKey {
    # The counts cover the last one or two minutes. They may be too low, and are never too high.

    key @0 :Data;
    # A stored key.
    conflicts @1 :UInt64;
    lockWaits @2 :UInt64;
    waitedNs @3 :UInt64;
  }

  struct CallTimes {
    call @0 :Text;
    buckets @1 :List(UInt64);
    # The number of calls in each bucket since the store's start.
    sumNs @2 :UInt64;
  }

  struct Replica {
    regionId @0 :UInt64;
    core @1 :UInt16;
    isLeader @2 :Bool;
    load @3 :Rates;
    hotKey @4 :Data;
    # A stored key. Null unless one gets a fifth of the calls.
    hotKeyPercent @5 :UInt8;
  }

  struct Rates {
    processorUs @0 :UInt64;
    servingUs @1 :UInt64;
    # The part of the processor time that answers calls.
    reads @2 :UInt64;
    writes @3 :UInt64;
    # Keys.
  }
}

struct OpenRawCursorRequest {
  startKey @0 :Data;
  endKey @1 :Data;
  # Callers' keys, without zone byte. An empty end means no end.
}

struct RawCursorId {
  core @0 :UInt16;
  number @1 :UInt64;
}

struct OpenRawCursorAnswer {
  union {
    opened :group {
      cursor @0 :RawCursorId;
      endKey @1 :Data;
      # The cursor ends before this key: the end of the region, if that is before the requested one.
    }
    error @2 :Common.Error;
  }
}

struct ReadRawCursorRequest {
  cursor @0 :RawCursorId;
  page @1 :UInt64;
  # How many pages the caller has received. A page cannot be read twice.
  bytesMax @2 :UInt32;
  # Of the keys and values; one pair always fits. 0 leaves the bound to the store.
}

struct ReadRawCursorAnswer {
  union {
    page :group {
      family @0 :UInt8;
      # 0 `default`, 1 `lock`, 2 `write`. The families come in this order, each with ascending keys.
      pairs @1 :Data;
      # Each key and then its value, without anything between them. There may be none.
      lengths @2 :List(UInt32);
      # Two for each pair: the length of its key, and that of its value.
      expiriesMs @3 :List(UInt64);
      # One for each pair: when it expires, in milliseconds since the Unix epoch; 0 for never.
      isLast @4 :Bool;
      # The cursor is closed now.
    }
    error @5 :Common.Error;
  }
}

struct AccessTable {
  # Who may do what. It is also a record of the system region. Hashes are SHA-256.

  version @0 :UInt64;
  roles @1 :List(Role);
  users @2 :List(User);
  tokens @3 :List(Token);

  revoked @4 :List(Data);
  # The hash of the subjectPublicKey of each key whose certificates are refused.

  lastStoreId @5 :UInt64;
  # The highest id that a join token was spent for.

  limits @6 :List(Limit);
  quotas @7 :List(Quota);

  exceededQuotas @8 :List(Text);
  # The names of the quotas that the coordinator has found exceeded.

  struct Role {
    name @0 :Text;
    read @1 :List(Data);
    write @2 :List(Data);
    # Prefixes of keys. Who may write a key may read it.
  }

  struct User {
    name @0 :Text;
    roles @1 :List(Text);
    # The roles "admin", "monitor" and "system:backup" are built in.
    generation @2 :UInt64;
    # Tells the user from removed users of its name; 0 if there were none. A change cannot set it.
  }

  struct Token {
    hash @0 :Data;
    # Of the token's text. Its first 8 bytes, big-endian, are the token's id. In the answer to
    # `Admin.access` the other bytes are 0.
    user @1 :Text;
    # Empty for a join token.
    expiresMs @2 :UInt64;
    # Since the Unix epoch; 0 for never.
    spentForStoreId @3 :UInt64;
    spentForKey @4 :Data;
    # The store that a join token was spent for, and the hash of its public key.
  }

  struct Limit {
    # What each store allows a user. It does not apply while the user is an administrator.

    user @0 :Text;
    callsPerSecond @1 :UInt64;
    bytesPerSecond @2 :UInt64;
    # From 1 to 2^53. A rate is ignored unless its flag is set.
    limitsCalls @3 :Bool;
    limitsBytes @4 :Bool;
    lowPriority @5 :Bool;
  }

  struct Quota {
    # The space that the raw and transactional keys with a prefix may take together.

    name @0 :Text;
    prefix @1 :Data;
    bytesMax @2 :UInt64;
    # From 1 to 2^53.
  }
}

struct AccessChange {
  union {
    none @0 :Void;
    setRole @1 :AccessTable.Role;
    removeRole @2 :Text;
    setUser @3 :AccessTable.User;
    removeUser @4 :Text;
    addToken :group {
      # The caller makes the token, of 256 random bits, and sends only its hash.
      hash @5 :Data;
      user @6 :Text;
      # Empty for a join token.
      validForMs @7 :UInt64;
      # 0 for ever.
    }
    removeToken @8 :UInt64;
    revoke @9 :Data;
    # As in `AccessTable.revoked`.

    setLimit @10 :AccessTable.Limit;
    removeLimit @11 :Text;
    setQuota @12 :AccessTable.Quota;
    removeQuota @13 :Text;
    # The first limit or quota is refused until every store has said that it knows them.
  }
}

struct AccessAnswer {
  union {
    table @0 :AccessTable;
    error @1 :Common.Error;
  }
}

struct SecurityState {
  takesTls @0 :Bool;
  takesPlain @1 :Bool;

  isExposed @2 :Bool;
  # Whether the store listens beyond loopback.

  plainConnections @3 :UInt64;

  certificateExpiresMs @4 :UInt64;
  authorityExpiresMs @5 :UInt64;
  # When its certificate and the authority that has signed it expire, since the Unix epoch; 0
  # without one.

  issuer @6 :Text;
  # The subject of that authority.

  authorities @7 :UInt32;
  # How many authorities it trusts.

  signs @8 :Bool;
  # Whether it has an authority's key, so that new stores can get their certificates from it.

  exceededQuotas @9 :List(Text);
  # The names of the quotas under which it refuses writes.
}

struct OversizedRegion {
  regionId @0 :UInt64;
  approximateSizeBytes @1 :UInt64;
  approximateKeys @2 :UInt64;
  why @3 :Text;
  # Why it is not split, for people. It names no key.
}

struct MaintenanceAnswer {
  union {
    state :group {
      scrubIsOn @0 :Bool;

      scrubIsRunning @1 :Bool;
      scrubReadBytes @2 :UInt64;
      # Whether a pass of the scrub is under way or was asked for, and what it has read so far.

      scrubLastEndedMs @3 :UInt64;
      scrubDamagedTables @4 :UInt64;
      # When a pass last ended, since the Unix epoch, or 0; and the damaged tables that it found.

      writersSlowed @5 :List(Text);
      # Why writers were slowed in the last seconds, for people. At most 8 texts.

      ioBackend @7 :Text;
      # What the store's cores run on: "io_uring" or "portable".

      filesLost @8 :List(Text);
      # The last loss of files that each core has noticed since the start, for people. At most 8
      # texts.

      setAsideFiles @9 :UInt64;
      setAsideBytes @10 :UInt64;
      # The files that a start could not explain, and that wait for the operator.

      formats @11 :Text;
      # The stored formats that the cluster has adopted, with commas in between.

      oversizedRegions @12 :List(OversizedRegion);
      # Regions that the store leads, that have at least twice their limit, and that it fails to
      # split. At most 64, the largest first.
    }
    error @6 :Common.Error;
  }
}

struct StoreSettingsAnswer {
  union {
    json @0 :Text;
    # An object, as `pinion cluster settings` and `reload` print it with `--output json`.
    error @1 :Common.Error;
  }
}

struct HealthAnswer {
  union {
    report :group {
      faults @0 :List(Fault);
      ticket @1 :Data;
      clockMs @3 :UInt64;
      # The store's wall clock, in milliseconds since the Unix epoch.
      timeMs @4 :UInt64;
      # The cluster's time, as the store carries it on. 0 while it has not settled one, and while
      # it is the only store.
      floorMs @5 :UInt64;
      # The cluster's time has been at least this late. 0 if the store knows no such time.
      reachedMs @6 :UInt64;
      # Keys may have expired up to this time before a stop. 0 once the time is known or beyond it.
    }
    error @2 :Common.Error;
  }

  struct Fault {
    storeId @0 :UInt64;
    # The store that has the fault: the one that answers, or another that it cannot use.
    cause @1 :Text;
    # One of the names in docs/monitoring.md. Later releases may add some.
    what @2 :Text;
    # For people.
  }
}
