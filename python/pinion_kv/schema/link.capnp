# What stores say to each other.
#
# This schema evolves by appending alone, so that stores of neighbouring versions understand each
# other. It is no API for clients.

@0xb7f31c0a5d2e9846;

using Admin = import "admin.capnp";
using Common = import "common.capnp";
using Raw = import "raw.capnp";
using Txn = import "txn.capnp";

interface Link {
  # One core of a store speaks to one core of another.

  messages @0 (messages :List(RegionMessage)) -> ();
  # Retired: stores answer `unimplemented`. See `frame`.

  snapshotOffer @1 SnapshotOffer -> OfferAnswer;
  # Announces the files of a snapshot. Answers how much of them is there already, from an earlier
  # try.

  snapshotChunk @2 SnapshotChunk -> Raw.DoneAnswer;
  # Part of a file of an offered snapshot. Keep a few in flight.

  snapshotDone @3 SnapshotKey -> Raw.DoneAnswer;
  # All chunks were sent. Answers when the files were verified and the snapshot's message was handed
  # to the peer.

  snapshotAbort @4 SnapshotKey -> ();
  # The snapshot is not wanted any more.

  allocateIds @5 (count :UInt64) -> IdsAnswer;
  # Ids that were never given before, for regions and peers.

  getTimestamps @6 (count :UInt32) -> Txn.TimestampAnswer;
  # Issues `count` consecutive timestamps, for all who wait for one on a core.

  reportClean @7 CleanReport -> Txn.SafePointsAnswer;
  # Says where no older transaction is left. Answers up to where garbage may be removed.

  setGcBarrier @8 Txn.GcBarrier -> Txn.SafePointsAnswer;
  # Passes a caller's barrier on.

  storeHeartbeat @9 StoreHeartbeat -> HeartbeatAnswer;
  # Retired: stores answer `unimplemented`. See `storeReport`.

  holdRegion @10 (regionId :UInt64) -> Raw.DoneAnswer;
  # An administrator is about to change a region. The scheduler leaves it alone for an hour, except
  # that lost replicas are replaced.

  frame @11 Frame -> ();
  # Delivers messages, in their order. The answer says that they were taken, not that they were
  # acted on: it is the sender's flow control. Any message may be lost.

  confirmTerms @12 (peers :List(PeerTerm)) -> (confirmed :List(Bool));
  # Says for each peer whether it is on this store, remembers its votes, and is still in that term.
  # The question wakes no region. At most 16,384 peers.

  storeReport @13 StoreReport -> Directions;
  # Tells the scheduler how a store stands, and what has changed in the regions that it leads. The
  # answer says what to do with them.

  mergeStep @14 MergeStep -> MergeFate;
  # Does a step of a merge. Each step may be asked for again.

  markBorders @15 BorderMarks -> Raw.DoneAnswer;
  # Tells the scheduler whether it may merge regions into their left neighbours by itself.

  features @16 (agreed :UInt64) -> (known :UInt64, agreed :UInt64);
  # From bit 32 on, `known` has the `FormatSet` that the store lets its cluster adopt. `agreed` is
  # retired.

  readIndexAt @17 ReadIndexAt -> ReadIndexAnswer;
  # Asks a region's leader on this store what a replica must apply before it answers reads of
  # transactional keys at a timestamp. The leader lets later writes commit above the timestamp.

  access @18 AccessRequest -> AccessReply;
  # Keeps the stores' copies of users, roles and tokens up to date.

  timeSpans @19 () -> TimeSpansAnswer;
  # Asks the leader of the system region which timestamps belong to the cluster's history.

  recordFormats @20 FormatSet -> FormatsAnswer;
  # The cluster has adopted these formats. The answer comes when the receiver has recorded them
  # durably. No data in a format is sent to a store before that.

  adoptFormats @21 FormatSet -> FormatsAnswer;
  # Asks the leader of the system region to adopt formats, which all stores must accept.

  measure @22 MeasureRequest -> Admin.UsageAnswer;
  # The store's share of `Admin.usage`. The answer has a range for each part of the request's ranges
  # that one of its replicas holds. It may leave any part out.

  flushRegion @23 (regionId :UInt64) -> Raw.DoneAnswer;
  # The region is about to be split. Answers when the store's replica has flushed its memtables.

  holdSnapshot @24 Txn.HoldRequest -> Txn.HoldAnswer;
  # Passes a caller's hold on.
}

struct MeasureRequest {
  usage @0 :Admin.UsageRequest;
  # Its ranges are sorted stored keys, and do not overlap. At most 4,096.

  leadersOnly @1 :Bool;
}

struct FormatSet {
  formats @0 :UInt64;
  # The bits are those of the record of formats in docs/formats.md.
}

struct FormatsAnswer {
  union {
    formats @0 :UInt64;
    # All formats of the cluster, as far as the receiver knows.
    error @1 :Common.Error;
  }
}

struct TimeSpansAnswer {
  union {
    record @0 :Data;
    # The oracle's record as it is stored. Empty if no timestamp was ever issued.
    error @1 :Common.Error;
  }
}

struct ReadIndexAt {
  regionId @0 :UInt64;
  version @1 :UInt64;
  # The version of the replica's epoch. Another one than the leader's is `epochNotMatch`.
  readTs @2 :UInt64;
  issuedTs @3 :UInt64;
  # The largest timestamp that the readers know to be issued.
}

struct ReadIndexAnswer {
  union {
    index @0 :UInt64;
    # The log has, through this index, every lock and version that is visible at `readTs`, or may
    # become so.
    error @1 :Common.Error;
  }
}

struct MergeStep {
  kind @0 :Kind;
  source @1 :Common.Region;
  # The region on the right. From `stage` on, it has the epoch in which it is frozen.
  targetId @2 :UInt64;
  # The region on the left.
  targetEpoch @3 :Common.Epoch;
  # The only epoch in which the target may merge.
  endSince @4 :UInt64;
  # The version from which the source's end is a border.
  stampMs @5 :UInt64;
  # The time by which the source's keys have expired, since the Unix epoch.

  enum Kind {
    probe @0;
    # Retired: stores refuse it.
    begin @1;
    # Coordinate the merge, as the source's leader.
    check @2;
    # Confirm that both replicas are here, in these epochs.
    stage @3;
    # Keep the tables of the frozen source ready for the target.
    commit @4;
    # Merge, if the store leads the target.
    abort @5;
    # End the target's epoch without the merge, if the store leads the target.
  }
}

struct MergeFate {
  union {
    open @0 :Void;
    # The store does not know the outcome.
    merged @1 :Void;
    refused @2 :Void;
    # The target has left its epoch without the merge.
    error @3 :Common.Error;
  }
}

struct BorderMarks {
  regionIds @0 :List(UInt64);
  # The regions that begin at the borders. At most 256.
  cause @1 :Cause;

  enum Cause {
    administrator @0;
    # The borders stay. Refused if one of them does so already.
    size @1;
    load @2;
  }
}

struct Frame {
  # The messages of all regions from one core to another store.

  rows @0 :Data;
  payloads @1 :Data;
  # capnp/server/src/link/frame.rs describes the bytes.

  liveStoreId @2 :UInt64;
  life @3 :UInt64;
  livenessEpoch @4 :UInt64;
  # Unless the id is 0, all cores of the sending store are running. `life` differs after each start.
  # When `livenessEpoch` changes, the receiver wakes the quiet regions that the sender leads.
}

struct PeerTerm {
  regionId @0 :UInt64;
  peerId @1 :UInt64;
  term @2 :UInt64;
}

struct StoreReport {
  heartbeat @0 :StoreHeartbeat;
  load @1 :Loads;
  # Null unless it was measured since the last report.

  struct Loads {
    processorUs @0 :UInt64;
    # Of all cores, in a second.
    regions @1 :List(RegionLoad);
    # The busiest replicas that have calls: 4,096 at most.
  }

  struct RegionLoad {
    regionId @0 :UInt64;
    load @1 :Admin.StoreLoad.Rates;
  }
}

struct Directions {
  answer @0 :HeartbeatAnswer;
  isHurried @1 :Bool;
  # Steps or their results are expected: the store should report again soon.
  policy @2 :SplitPolicy;
  down @3 :List(UInt64);
  # The stores that are declared down. No log is kept for them.

  struct SplitPolicy {
    # Which regions the store may split by load.

    splitsRaw @0 :Bool;
    splitsTransactional @1 :Bool;
    splitLoadUs @2 :UInt64;
    unsplit @3 :List(Range);
    # Their rules forbid it.
    isOverloaded @4 :Bool;
    # Other stores could take parts of the store's regions.
  }

  struct Range {
    startKey @0 :Data;
    endKey @1 :Data;
    # Stored keys. An empty end means no end.
  }
}

struct StoreHeartbeat {
  storeId @0 :UInt64;
  capacityBytes @1 :UInt64;
  # How many bytes of regions the store could hold: what it has, and what is free on its disk.
  cores @2 :UInt32;
  receivesMax @3 :UInt32;
  sendsMax @4 :UInt32;
  # Snapshots that the store can receive and send at the same time.
  sequence @5 :UInt64;
  # Larger than that of each earlier heartbeat.
  previous @6 :UInt64;
  # The sequence number of the heartbeat after which the regions have changed; 0 if the store begins
  # to tell all of them.
  regions @7 :List(RegionReport);
  # Regions that the store leads and that have changed, at most 1,000.
  noLongerLed @8 :List(UInt64);
  hasMore @9 :Bool;
  # The next heartbeat goes on with the list.
  regionsLed @10 :UInt64;
  digest @11 :UInt64;
  # How many regions the store leads, and the sum of a hash of each one's id and epoch.
  refusesWrites @12 :Bool;
  # The store's disk is full, or the store is stopping: it should not lead.
  replicas @13 :UInt32;
  # How many stores should keep each region, by the store's configuration; 0 if the regions that it
  # leads are left to the administrator.
  writeUs @14 :UInt32;
  # How long the disk has taken for a write of the log since the last heartbeat, on average, in
  # microseconds; 0 if there was none.
  shortages @15 :List(Text);
  # Each shortage of the store, such as a full disk, and the work that waits for it; at most 8 texts
  # of at most 500 bytes.
}

struct RegionReport {
  region @0 :Common.Region;
  term @1 :UInt64;
  approximateSizeBytes @2 :UInt64;
  approximateKeys @3 :UInt64;
  peersPending @4 :List(UInt64);
  # Peers that lag behind or wait for a snapshot, by their ids.
}

struct HeartbeatAnswer {
  union {
    heard :group {
      tellAll @0 :Bool;
      # Something was lost: the store is to tell all regions that it leads.
      steps @1 :List(Step);
      slowCallMs @3 :UInt32;
      # The store logs calls that take longer; 0 if none.
    }
    error @2 :Common.Error;
  }
}

struct Step {
  # What the leader of a region is to do next. A step that arrives twice is done once.

  regionId @0 :UInt64;
  epoch @1 :Common.Epoch;
  # In another epoch, the leader refuses the step.
  union {
    changePeers @2 :List(Admin.PeerChange);
    # All changes or none.
    transferLeader @3 :UInt64;
    # The store whose voter is to lead.
  }
}

struct CleanReport {
  # No transaction that began before `upTo` has a lock in these ranges, or will ever have one.

  upTo @0 :UInt64;
  ranges @1 :List(Txn.Range);
  # Of stored keys; an empty end is that of all keys. At most 1,000.

  storeId @2 :UInt64;
  clockMs @3 :UInt64;
  # The sender, and what its wall clock shows: milliseconds since the Unix epoch. 0 for a question
  # that is no store's report.
}

struct RegionMessage {
  # A message from a region's peer to another one.

  regionId @0 :UInt64;

  epoch @1 :Common.Epoch;
  # The region's, as the sender knows it.

  from @2 :Common.Peer;
  to @3 :Common.Peer;

  start @4 :Data;
  end @5 :Data;
  # The sender's range, in stored keys. Filled only in messages that may create the receiver's peer.

  fromCore @6 :UInt16;
  # The core that the sending peer is on.

  union {
    raft @7 :RaftMessage;

    gone @8 :Void;
    # The peer `to` is no longer a member of the region as of `epoch`: its store is to delete it.
  }
}

enum MessageKind {
  # What a message of consensus is about; `MessageKind` of the crate pinion-raft says which fields
  # each kind uses.

  propose @0;
  append @1;
  appendResponse @2;
  vote @3;
  voteResponse @4;
  preVote @5;
  preVoteResponse @6;
  snapshot @7;
  heartbeat @8;
  heartbeatResponse @9;
  transferLeader @10;
  timeoutNow @11;
  readIndex @12;
  readIndexResponse @13;
}

struct RaftMessage {
  # A message of consensus. What a peer says to its own storage never travels and has no kind here.

  kind @0 :MessageKind;
  reject @1 :Bool;
  # The answer is no.
  to @2 :UInt64;
  from @3 :UInt64;
  # Ids of peers, which differ.
  term @4 :UInt64;
  # The sender's term; that of the election for votes; 0 for a message that belongs to no term.
  logTerm @5 :UInt64;
  # The term of the entry at `index`.
  index @6 :UInt64;
  # A position in the log. A heartbeat that has one offers to let the region go quiet at that
  # position, and a heartbeat response that has one accepts.
  commit @7 :UInt64;
  # The sender's commit index, as far as the receiver may use it.
  rejectHint @8 :UInt64;
  # Where a rejected append should be tried next. In an offer to go quiet, the liveness epoch.
  priority @9 :Int64;
  # The candidate's.
  lease @10 :UInt64;
  # When a heartbeat was sent, by its leader's clock, in nanoseconds; 0 where leases have no part in
  # it.
  entries @11 :List(Entry);
  # In order and without gaps.
  snapshot @12 :Snapshot;
  # Null in a message without one.
  context @13 :Data;
  # Names a read or the kind of an election.
}

enum EntryKind {
  # What an entry's data means.

  normal @0;
  confChange @1;
  confChangeV2 @2;
}

struct Entry {
  # One entry of the log.

  term @0 :UInt64;
  index @1 :UInt64;
  kind @2 :EntryKind;
  data @3 :Data;
}

struct Snapshot {
  # Where a snapshot stands.

  index @0 :UInt64;
  term @1 :UInt64;
  # The last entry that it covers.
  confState @2 :ConfState;
  # The configuration at `index`.
  data @3 :Data;
  # The region's own, small: the files travel by themselves.
}

struct ConfState {
  # A configuration: ids of peers.

  voters @0 :List(UInt64);
  # In a joint configuration those of the incoming half.
  learners @1 :List(UInt64);
  votersOutgoing @2 :List(UInt64);
  # Empty when the configuration is not joint.
  learnersNext @3 :List(UInt64);
  # Voters of the outgoing half that become learners when the joint configuration is left.
  autoLeave @4 :Bool;
  # The leader leaves the joint configuration by itself.
}

struct SnapshotKey {
  # Names one snapshot on its way to one peer.

  regionId @0 :UInt64;
  toPeerId @1 :UInt64;
  index @2 :UInt64;
  term @3 :UInt64;
  # The last entry that it covers.
}

struct SnapshotFile {
  # A file of a snapshot.

  number @0 :UInt64;
  sizeBytes @1 :UInt64;
  # In an offer the whole file; in the answer what is there of it, from its start.
}

struct SnapshotOffer {
  message @0 :RegionMessage;
  # Of consensus, and of the kind `snapshot`. It is handed to the peer when the files are complete.
  description @1 :Data;
  # What the receiver needs to make a tree of the files.
  files @2 :List(SnapshotFile);
}

struct OfferAnswer {
  union {
    there @0 :List(SnapshotFile);
    # Files that are not named begin at 0.
    error @1 :Common.Error;
  }
}

struct SnapshotChunk {
  key @0 :SnapshotKey;
  file @1 :UInt64;
  # The file's number.
  offset @2 :UInt64;
  # Where in the file the data begins, in bytes.
  crc32 @3 :UInt32;
  # The data's checksum: CRC-32 as in Ethernet and zlib.
  data @4 :Data;
  # At most 4 MiB.
}

struct IdsAnswer {
  union {
    first @0 :UInt64;
    # The ids are `first`, `first + 1`, and so on.
    error @1 :Common.Error;
  }
}

struct AccessRequest {
  union {
    read @0 :UInt64;
    # Asks the leader of the system region for the table, unless it has this version.
    refresh @1 :Void;
    # The table has changed. The receiver answers when it has read it.
    spend :group {
      # Asks that leader to spend a join token. Both are hashes.
      token @2 :Data;
      key @3 :Data;
    }
  }
}

struct AccessReply {
  union {
    unchanged @0 :Void;
    table @1 :Admin.AccessTable;
    storeId @2 :UInt64;
    error @3 :Common.Error;
  }
}
