//! Orders an atomic write in real time.
//!
//! A transaction commits above its start timestamp, which was issued after it began. An atomic
//! write has no start timestamp, and its caller may know no timestamp at all. So the region's
//! leader takes one after the call has arrived, and the write commits above it. No commit is more
//! than one above the latest issued timestamp, so the write also follows every acknowledged commit.
//!
//! The writes of a core share their request to the oracle. Each gets its own timestamp, so that all
//! of them can commit if they change the same key.

use super::commands::Started;
use super::{RETRY_AFTER, Transactions};
use crate::core::checks;
use pinion_capnp::txn::Header;
use pinion_txn::command::{AtomicWrite, Command as _};
use pinion_types::{Issued, Refusal, Timestamp, TxnRefusal};
use std::borrow::Cow;

/// Starts an atomic write, which commits above every timestamp that was issued before this call.
pub(super) async fn start(
    txns: &Transactions,
    header: &Header,
    write: &AtomicWrite,
) -> Result<Started<Timestamp>, TxnRefusal> {
    // A call that is refused here gets its timestamp from the leader or the gateway that runs it.
    let peer = txns.txn_peer(header)?;
    for key in write.keys() {
        checks::key_in_region(&peer.region(), key.stored())?;
    }
    let leadership = peer.leadership();
    drop(peer);
    let issued = timestamp_in_time(txns, header).await?;
    let fresh_ts = issued.first;
    // This also starts the clock of a new leader, which would otherwise ask again.
    leadership.hear(issued);
    drop(leadership);

    let mut header = Cow::Borrowed(header);
    if header.issued_ts > fresh_ts {
        // The caller has made it up. A commit at that time would be above those of later writes.
        txns.cluster.check_issued(header.issued_ts).await?;
        header.to_mut().issued_ts = fresh_ts;
    }
    let observed_ts = write.observed_ts.max(fresh_ts);
    let write = AtomicWrite { observed_ts, mutations: write.mutations.clone() };
    txns.start_command(&header, &write).await
}

/// Takes a fresh timestamp. If the oracle is away, the refusal says that nothing was written, and
/// it comes before the caller stops waiting.
async fn timestamp_in_time(txns: &Transactions, header: &Header) -> Result<Issued, Refusal> {
    let issued = match header.timeout {
        Some(timeout) => {
            let deadline = pinion_runtime::now() + timeout * 3 / 4;
            txns.core.timer().until(deadline, txns.cluster.timestamp()).await
        }
        None => Some(txns.cluster.timestamp().await),
    };
    match issued {
        // These refusals are about the request to the oracle. The caller would take them for an
        // unknown outcome of its write.
        None | Some(Err(Refusal::Internal(_) | Refusal::TimedOut | Refusal::Undetermined)) => {
            Err(Refusal::ServerBusy { retry_after: RETRY_AFTER })
        }
        Some(issued) => issued,
    }
}
