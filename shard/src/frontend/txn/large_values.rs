//! Commands that would read too many bytes of large values.
//!
//! A client cannot know how large the values are that it replaces or deletes. So the store locks
//! such keys in several commands, as if the client had sent several prewrites. If one of them is
//! refused, the locks of the earlier ones stay until the transaction ends.

use super::commands::Started;
use super::facts::has_read_too_much;
use crate::frontend::txn::Transactions;
use pinion_capnp::txn::Header;
use pinion_txn::command::{
    CheckSecondaryLocks, Command, CommitPath, ComputedPrewrite, Prewrite, Prewritten,
    SecondaryLocks,
};
use pinion_types::{Timestamp, TxnRefusal};
use std::collections::BTreeMap;

/// Starts a prewrite, or runs it in pieces if it needs that.
pub(super) async fn start_prewrite(
    txns: &Transactions,
    header: &Header,
    prewrite: &Prewrite,
) -> Result<Started<Prewritten>, TxnRefusal> {
    match txns.start_command(header, prewrite).await {
        Err(TxnRefusal::Store(refusal))
            if prewrite.path != CommitPath::OnePhase && has_read_too_much(&refusal) =>
        {
            let whole = ComputedPrewrite::new(prewrite.clone(), &BTreeMap::new());
            Box::pin(in_pieces(txns, header, &whole)).await.map(Started::Done)
        }
        started => started,
    }
}

/// Starts a prewrite with computed changes, or runs it in pieces if it needs that.
pub(super) async fn start_computed(
    txns: &Transactions,
    header: &Header,
    prewrite: &ComputedPrewrite,
) -> Result<Started<<ComputedPrewrite as Command>::Answer>, TxnRefusal> {
    let is_divisible = !prewrite.computes() && prewrite.prewrite().path != CommitPath::OnePhase;
    match txns.start_command(header, prewrite).await {
        Err(TxnRefusal::Store(refusal)) if is_divisible && has_read_too_much(&refusal) => {
            Box::pin(in_pieces(txns, header, prewrite)).await.map(|done| Started::Done(Ok(done)))
        }
        started => started,
    }
}

/// Runs a prewrite that computes nothing.
async fn in_pieces(
    txns: &Transactions,
    header: &Header,
    whole: &ComputedPrewrite,
) -> Result<Prewritten, TxnRefusal> {
    let (mut rest, mut piece) = (whole.prewrite().mutations.as_slice(), whole.prewrite().clone());
    let (mut count, mut min_commit_ts) = (rest.len().div_ceil(2), Timestamp::ZERO);
    while !rest.is_empty() {
        count = count.min(rest.len());
        piece.mutations = rest[..count].to_vec();
        let piece =
            ComputedPrewrite::new(piece.clone(), &BTreeMap::new()).with_owned(whole.owned());
        let done = txns.finish(txns.start_command(header, &piece).await).await;
        match done.map(|done| done.expect("nothing is computed")) {
            Ok(Prewritten::Locked(ts)) => {
                min_commit_ts = min_commit_ts.max(ts);
                rest = &rest[count..];
            }
            Err(TxnRefusal::Store(refusal)) if count > 1 && has_read_too_much(&refusal) => {
                count /= 2;
            }
            ended => return ended,
        }
    }
    Ok(Prewritten::Locked(min_commit_ts))
}

/// Starts a check of secondary locks. If they have too large values, it asks at one key after the
/// other, as a client does for keys of several regions.
pub(super) async fn start_check(
    txns: &Transactions,
    header: &Header,
    check: &CheckSecondaryLocks,
) -> Result<Started<SecondaryLocks>, TxnRefusal> {
    match txns.start_command(header, check).await {
        Err(TxnRefusal::Store(refusal)) if has_read_too_much(&refusal) => {}
        started => return started,
    }
    let mut min_commit_ts = Timestamp::ZERO;
    for key in &check.keys {
        let piece = CheckSecondaryLocks { keys: vec![key.clone()], ..*check };
        match txns.finish(Box::pin(txns.start_command(header, &piece)).await).await? {
            SecondaryLocks::AllLocked(ts) => min_commit_ts = min_commit_ts.max(ts),
            other => return Ok(Started::Done(other)),
        }
    }
    Ok(Started::Done(SecondaryLocks::AllLocked(min_commit_ts)))
}
