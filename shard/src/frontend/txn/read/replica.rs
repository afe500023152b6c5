//! Reads of transactional keys on followers.
//!
//! A follower that wants to read at `T` asks its leader. The leader admits a read of the whole
//! region at `T`: later writes commit above it, and those in flight are applied first. It answers
//! with its applied index. When the follower has applied that index, it answers every read at or
//! below `T` without a question. A region has one question under way for all its reads.
//!
//! A follower that cannot answer, or meets a lock, says `notLeader`. The caller asks the leader.
//!
//! The question is a call of its own. A leader that did not know a timestamp in Raft's read index
//! would answer without closing it.

use super::values::may_lack_value;
use super::{border_within, check_led, check_start, range_within, read_page};
use crate::core::checks;
use crate::frontend::txn::Transactions;
use crate::replica::{ClosedTimestamp, Peer, WaitingRead, is_transactional};
use pinion_capnp::txn::{FlatPage, Found, Header, ScanKeys};
use pinion_capnp::{Context, ReadFrom};
use pinion_capnp_server::link::{ReadIndex, ReadIndexAt};
use pinion_runtime::mailbox::oneshot;
use pinion_runtime::time::timeout;
use pinion_txn::Key;
use pinion_types::{Epoch, Refusal, Timestamp, TxnRefusal};
use std::rc::Rc;
use std::time::Duration;

/// How long a follower waits for the leader's answer, and for the entries that it names.
const QUESTION_TIME_MAX: Duration = Duration::from_millis(500);

/// One read on a follower.
pub(super) struct Follower<'a> {
    txns: &'a Transactions,
    header: &'a Header,
    peer: Rc<Peer>,
}

impl<'a> Follower<'a> {
    /// `None` unless the call allows a replica, and this core's peer is not the leader.
    pub(super) fn of(txns: &'a Transactions, header: &'a Header) -> Option<Self> {
        let context = header.context.as_deref().filter(|it| it.read_from != ReadFrom::Leader)?;
        let peer = txns.core.peer(context.region)?;
        let follows = !peer.is_leader() && is_transactional(&peer.region());
        follows.then_some(Self { txns, header, peer })
    }

    pub(super) async fn get(
        self,
        keys: &[Key],
        at: Timestamp,
        bytes_max: usize,
    ) -> Result<Vec<Found>, TxnRefusal> {
        let closed = self.admit(at).await?;
        for key in keys {
            checks::key_in_region(&self.peer.region(), key.stored())?;
        }
        let found = self.txns.read_keys(&self.peer, self.header, keys, at, bytes_max).await;
        self.check(&closed, at)?;
        found.map_err(|refusal| self.reason(refusal))
    }

    pub(super) async fn scan(self, scan: &ScanKeys) -> Result<FlatPage, TxnRefusal> {
        let closed = self.admit(scan.read_ts).await?;
        let region = self.peer.region().clone();
        check_start(&region, scan)?;
        let border = border_within(&region, &scan.start, &scan.end, scan.is_reverse);
        let (start, end) = range_within(&region, &scan.start, &scan.end);
        if start >= end || scan.limit == 0 {
            return Ok(FlatPage::empty(border));
        }
        let page = read_page(&self.peer, self.header, scan, (&start, &end), border).await;
        self.check(&closed, scan.read_ts)?;
        page.map_err(|refusal| self.reason(refusal.into()))?.map_err(TxnRefusal::Locked)
    }

    /// Why a read has failed. The leader deletes values by a GC safe point that the follower may
    /// not know yet, so only the leader can tell whether a missing one is damage.
    fn reason(&self, refusal: TxnRefusal) -> TxnRefusal {
        if may_lack_value(&refusal) { self.peer.not_leader().into() } else { refusal }
    }

    /// Waits until the follower may read at `at`.
    async fn admit(&self, at: Timestamp) -> Result<Rc<ClosedTimestamp>, TxnRefusal> {
        let Self { txns, header, peer } = self;
        txns.core.metrics().is_for(peer.id());
        txns.core.check_failure()?;
        checks::replica_context(peer, txns.core.store(), header.context.as_deref())?;
        let closed = peer.closed();
        if at > closed.read_ts.get() {
            // A timestamp of the future would make the question fail for the other reads too.
            txns.check_header(header, at).await?;
            let (sender, ended) = oneshot::channel();
            let read = WaitingRead { read_ts: at, issued_ts: header.issued_ts, _ended: sender };
            closed.waiting.borrow_mut().push(read);
            if !closed.is_asking.replace(true) {
                pinion_runtime::spawn(ask_for_all((*txns).clone(), peer.clone(), closed.clone()));
            }
            // The state shows whether the question has succeeded.
            let _ = ended.await;
        }
        self.check(&closed, at)?;
        Ok(closed)
    }

    /// Refuses a read unless the tree has all that is visible at `at`. A read checks that before it
    /// begins, and again at its end.
    fn check(&self, closed: &Rc<ClosedTimestamp>, at: Timestamp) -> Result<(), Refusal> {
        let peer = &self.peer;
        let is_unsettled = peer.is_leaving()
            || peer.is_gone()
            || peer.is_merging()
            || peer.is_installing()
            || peer.is_doubted();
        let may_read = !is_unsettled
            && Rc::ptr_eq(closed, &peer.closed())
            && at <= closed.read_ts.get()
            && closed
                .gc_safe_point
                .get()
                .is_some_and(|gc| at.0 >= gc.0.max(peer.tree().watermark()));
        if may_read { Ok(()) } else { Err(peer.not_leader()) }
    }
}

/// Asks the leader until no read waits any more.
async fn ask_for_all(txns: Transactions, peer: Rc<Peer>, closed: Rc<ClosedTimestamp>) {
    loop {
        let reads = closed.waiting.take();
        let Some(read_ts) = reads.iter().map(|read| read.read_ts).max() else {
            return closed.is_asking.set(false);
        };
        if read_ts <= closed.read_ts.get() {
            continue;
        }
        let issued_ts = reads.iter().map(|read| read.issued_ts).max().unwrap_or_default();
        let question =
            ReadIndexAt { region: peer.id(), version: closed.version, read_ts, issued_ts };
        let asked = timeout(QUESTION_TIME_MAX, catch_up(&txns, &peer, &closed, question)).await;
        if asked.flatten().is_some() {
            closed.read_ts.set(read_ts);
        }
    }
}

/// Asks the leader once, and waits for the entries that it names. `None` if that fails.
async fn catch_up(
    txns: &Transactions,
    peer: &Rc<Peer>,
    closed: &ClosedTimestamp,
    question: ReadIndexAt,
) -> Option<()> {
    if closed.gc_safe_point.get().is_none() {
        closed.gc_safe_point.set(Some(txns.cluster.timestamp().await.ok()?.gc_safe_point));
    }
    let leader = peer.leader().filter(|leader| leader.store != txns.core.store())?;
    let link = txns.core.transport().link(leader.store)?;
    let ReadIndex(index) = link.ask(&question).await.ok()?;
    if peer.applied().0 < index {
        // Raft's read index is at least as high, and makes the leader send its commit index now.
        txns.reads.wait_until_readable(peer).await.ok()?;
    }
    (peer.applied().0 >= index).then_some(())
}

/// Answers a follower's question on the leader.
pub(crate) async fn read_index_at(
    txns: &Transactions,
    ReadIndexAt { region, version, read_ts, issued_ts }: ReadIndexAt,
) -> Result<ReadIndex, Refusal> {
    let epoch = Some(Epoch { version, ..Epoch::INITIAL });
    let context = Some(Box::new(Context { region, epoch, ..Context::default() }));
    let header = Header { context, issued_ts, ..Header::default() };
    let answer = async {
        txns.check_header(&header, read_ts).await?;
        let peer = txns.txn_peer(&header)?;
        let leadership = peer.leadership();
        leadership.clock.borrow_mut().learn_issued(issued_ts);
        let ranges = [range_within(&peer.region(), &[], &[])];
        txns.admit_read(&peer, &leadership, read_ts, &[], &ranges).await?;
        check_led(&peer, &leadership)?;
        Ok(ReadIndex(peer.applied().0))
    };
    answer.await.map_err(|refusal| match refusal {
        TxnRefusal::Store(refusal) => refusal,
        other => Refusal::invalid(other.to_string()),
    })
}
