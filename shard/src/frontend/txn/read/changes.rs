//! Watches of transactional keys read two things besides the log: resolved timestamps, and the
//! versions after one.

use super::{PeerReader, check_led, finish_read};
use crate::error::ShardError;
use crate::frontend::Frontend;
use crate::frontend::watch::{Events, version_event};
use crate::replica::{Leadership, Peer};
use pinion_capnp::watch::{CatchUp, LogPosition, Piece};
use pinion_txn::record::Version;
use pinion_txn::{Cursor as _, DamagedRecord, Key, Reader as _};
use pinion_types::{ColumnFamily, LockInfo, Timestamp, TxnRefusal};
use std::rc::Rc;

/// A timestamp at or below which a range gets no further commit.
pub(crate) struct ResolvedTs {
    pub(crate) ts: Timestamp,
    /// All commits up to `ts` are in the log up to here.
    pub(crate) position: LogPosition,
    /// The lock that holds the resolved timestamp back, if it has expired.
    pub(crate) expired_lock: Option<LockInfo>,
    leadership: Rc<Leadership>,
}

impl ResolvedTs {
    /// Reads a piece's range at `at`, which is issued, without looking at any key. The piece must
    /// lie within the region.
    pub(crate) async fn take(
        frontend: &Frontend,
        peer: &Rc<Peer>,
        piece: &Piece,
        at: Timestamp,
    ) -> Result<Self, TxnRefusal> {
        let leadership = peer.leadership();
        leadership.clock.borrow_mut().learn_issued(at);
        let ranges = [(piece.start.clone(), piece.end.clone())];
        frontend.admit_read(peer, &leadership, at, &[], &ranges).await?;
        check_led(peer, &leadership)?;
        let lock = peer.with_locks(|locks| {
            let locks = locks.range(&piece.start[..]..&piece.end[..]);
            locks.min_by_key(|(_, lock)| lock.min_commit_ts).map(|(key, lock)| lock.info(key))
        });
        let below_lock =
            lock.as_ref().map(|lock| Timestamp(lock.min_commit_ts.0.saturating_sub(1)));
        let ts = at.min(below_lock.unwrap_or(at));
        let expired_lock = lock.filter(|lock| lock.is_expired(at));
        Ok(Self { ts, position: peer.log_end(), expired_lock, leadership })
    }
}

/// Delivers the versions of a piece that were committed after its resolved timestamp, from `from`
/// on. Returns where they go on if `events` is full. After an error, `events` has no new ones.
pub(crate) async fn read_versions(
    peer: &Peer,
    (piece, from): (&Piece, CatchUp),
    now: &ResolvedTs,
    events: &mut Events,
) -> Result<Option<CatchUp>, TxnRefusal> {
    finish_read(peer, &now.leadership, piece.mark)?;
    let count = events.count();
    let rest = walk(peer, piece, from, events).await.map_err(|error| error.refusal().into());
    let rest = finish_read(peer, &now.leadership, piece.mark).and(rest);
    rest.inspect_err(|_| events.truncate(count))
}

async fn walk(
    peer: &Peer,
    piece: &Piece,
    mut rest: CatchUp,
    events: &mut Events,
) -> Result<Option<CatchUp>, ShardError> {
    let reader = PeerReader(peer);
    let mut keys = reader.scan(ColumnFamily::Write, &rest.key[..]..&piece.end[..], false);
    keys.skip_deletes_through(piece.mark);
    while keys.advance().await? {
        let Some((key, None)) = Key::parse(keys.key()) else { continue };
        if keys.key() != rest.key {
            keys.key().clone_into(&mut rest.key);
            rest.after_ts = Timestamp::ZERO;
        }
        if events.is_full() {
            return Ok(Some(rest));
        }
        events.count_work(keys.key().len() + keys.value().len());
        let damaged = |error| DamagedRecord { key: keys.key().to_vec(), error };
        let newest = Version::newest(keys.value()).map_err(damaged)?;
        let after_ts = rest.after_ts.max(piece.mark);
        if newest.commit_ts <= after_ts {
            continue;
        }
        // Later timestamps sort first.
        let (start, end) = (key.at(Timestamp(newest.commit_ts.0 - 1)), key.at(after_ts));
        let mut past = reader.scan(ColumnFamily::Default, &start[..]..&end[..], true);
        while past.advance().await? {
            let Some((_, Some(commit_ts))) = Key::split(past.key()) else { continue };
            let damaged = |error| DamagedRecord { key: past.key().to_vec(), error };
            let version = Version::past(commit_ts, past.value()).map_err(damaged)?;
            events.push(version_event(peer, &key, &version).await?);
            rest.after_ts = commit_ts;
            if events.is_full() {
                return Ok(Some(rest));
            }
        }
        events.push(version_event(peer, &key, &newest).await?);
    }
    Ok(None)
}
