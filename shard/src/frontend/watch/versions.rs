//! Reads the versions of transactional keys, for a watch whose changes are in no log any more.

use super::events::{Events, version_event};
use crate::error::ShardError;
use crate::frontend::txn::{PeerReader, ResolvedTs};
use crate::replica::Peer;
use pinion_capnp::watch::{CatchUp, Piece};
use pinion_txn::record::Version;
use pinion_txn::{Cursor as _, DamagedRecord, Key, Reader as _};
use pinion_types::{ColumnFamily, Timestamp, TxnRefusal};

/// Delivers the versions of a piece that were committed after its resolved timestamp, from `from`
/// on. Returns where they go on if `events` is full. After an error, `events` has no new ones.
pub(super) async fn read_versions(
    peer: &Peer,
    (piece, from): (&Piece, CatchUp),
    now: &ResolvedTs,
    events: &mut Events,
) -> Result<Option<CatchUp>, TxnRefusal> {
    now.check_read(peer, piece.mark)?;
    let count = events.count();
    let rest = walk(peer, piece, from, events).await.map_err(|error| error.refusal().into());
    let rest = now.check_read(peer, piece.mark).and(rest);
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
