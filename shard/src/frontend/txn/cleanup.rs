//! Resolves the locks that a transaction has left in a region.

use super::commands::Started;
use crate::frontend::txn::Transactions;
use crate::replica::Peer;
use pinion_capnp::txn::{Header, ResolveLocks, Resolved};
use pinion_txn::{Key, command};
use pinion_types::{Refusal, Timestamp, TxnRefusal};

/// Locks that one call resolves at most. Each of their commits also writes the version that it
/// replaces.
const LOCKS_RESOLVED_MAX: usize = 128;

pub(super) async fn start(
    txns: &Transactions,
    header: &Header,
    &ResolveLocks { start_ts, commit_ts }: &ResolveLocks,
) -> Result<Started<Resolved>, TxnRefusal> {
    let mut keys = Vec::new();
    add_locked_keys(&*txns.txn_peer(header)?, start_ts, LOCKS_RESOLVED_MAX + 1, &mut keys);
    let mut has_more = keys.len() > LOCKS_RESOLVED_MAX;
    keys.truncate(LOCKS_RESOLVED_MAX);
    let mut command = command::ResolveLock { start_ts, commit_ts, keys };
    loop {
        let (count, started) = (command.keys.len(), txns.start_command(header, &command).await);
        let started = started.map(|started| started.map(|locks| Resolved { locks, has_more }));
        // A deferred cleanup waits long, and must not keep this large future meanwhile. If its
        // entry meets a move or a merge, the client tries again, as for any command.
        if count <= 1 {
            return started;
        }
        match txns.finish(started).await {
            // An entry of the log does not take the values of so many keys.
            Err(TxnRefusal::Store(Refusal::TooLarge { .. })) => {
                command.keys.truncate(count / 2);
                has_more = true;
            }
            resolved => return resolved.map(Started::Done),
        }
    }
}

pub(super) fn add_locked_keys(
    peer: &Peer,
    start_ts: Timestamp,
    count_max: usize,
    to: &mut Vec<Key>,
) {
    let first = Key::new(b"");
    peer.with_locks(|locks| {
        to.extend(locks.of_transaction(start_ts, &first).take(count_max).cloned());
    });
}
