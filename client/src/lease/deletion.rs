//! Deletes the keys of a lease that has ended, in steps of one transaction each.
//!
//! The last step deletes up to [`KEYS_AT_ONCE_MAX`] members with their keys, and the count. Earlier
//! steps delete keys only if the lease has more than that, and otherwise only stale members. So the
//! keys of a small lease go together, however many have come and gone.
//!
//! The keys of locks go last, so that the next holder finds none of the lease's other keys. Steps
//! pass over them, and begin again for them only if they are too many for the last step.
//!
//! A restore may bring a lease back between its end and the deletion of its keys. So each step
//! reads the grant, and does nothing if there is one. It need not check the grant: a restore of
//! keys that commits meanwhile writes a member or the count, which conflicts.

use crate::routing::{Failure, Pause};
use crate::txn::{
    At, Caller, Member, MemberPage, Source, Transaction, TxnClient, TxnOptions, WaitPolicy,
    parse_count,
};
use crate::{Error, Refusal, Timestamp};
use futures_util::future::try_join;
use pinion_runtime::compiled_once;
use pinion_txn::Key;
use pinion_txn::lease::backlog::{Cursor, Progress};
use pinion_txn::lease::record::{Record, Since};
use pinion_txn::lease::{KEYS_AT_ONCE_MAX, LeaseId};
use std::rc::Rc;

/// Fence records that one step deletes at most, so that a small core has memory for its locks.
/// Those that stay are stale.
const FENCES_MAX: usize = 64;

/// The beginning of a step.
pub(crate) struct Step {
    pub(crate) page: MemberPage,
    /// Whether the page has all members of the lease.
    pub(crate) is_last: bool,
    are_locks_due: bool,
}

/// Reads the first members for a step. It begins at `cursor`, so as not to pass again over those
/// that earlier steps have deleted. The last step reads all: it takes the locks, and a restore may
/// have added members.
pub(crate) async fn begin(
    transaction: &Transaction,
    id: LeaseId,
    cursor: &Cursor,
) -> Result<Step, Error> {
    let source = Source::Transaction(transaction);
    let mut page = source.page(id, &cursor.from).await?;
    let mut is_last = !page.is_full();
    if is_last && !cursor.from.is_empty() {
        let all = source.page(id, b"").await?;
        is_last = !all.is_full();
        if is_last {
            page = all;
        }
    }
    Ok(Step { page, is_last, are_locks_due: cursor.are_locks_due })
}

/// Does a step. Returns the next one's cursor, if one follows.
#[compiled_once(?Send)]
pub(crate) async fn finish(
    transaction: &Transaction,
    id: LeaseId,
    step: Step,
) -> Result<Option<Cursor>, Error> {
    let source = Source::Transaction(transaction);
    if step.is_last {
        remove(transaction, id, &source.look_up(&step.page).await?, Progress::Complete).await?;
        return Ok(None);
    }
    let (members, cursor) = choose_part(&source, id, step).await?;
    Ok(remove(transaction, id, &members, Progress::Partial).await?.map(|_| cursor))
}

/// Deletes the keys of a lease that has just ended, or waits for the keeper if they take several
/// steps. Returns the keys, unless it had no members, they are not known, or it is restored.
#[compiled_once(?Send)]
pub(super) async fn delete_for(
    txns: &TxnClient,
    id: LeaseId,
    caller: Option<Rc<dyn Caller>>,
) -> Result<Option<Vec<Vec<u8>>>, Error> {
    if txns.leases_since().await? == Since::NEVER {
        return Ok(None);
    }
    let work = async |transaction: &Transaction| {
        let source = Source::Transaction(transaction);
        let page = source.page(id, b"").await?;
        if page.is_full() {
            return Ok(None);
        }
        let members = source.look_up(&page).await?;
        let counted = remove(transaction, id, &members, Progress::Complete).await?;
        Ok(Some(counted.map_or_default(|counted| (members, counted))))
    };
    let records = txns.with_lease_records();
    let options = TxnOptions { timeout: txns.calls().timeout(), ..TxnOptions::default() };
    let wait_policy = caller.clone().map_or_default(WaitPolicy::of);
    let (deleted, _) = records.run_until_committed(options, wait_policy, work).await?;
    let Some((mut members, counted)) = deleted else {
        return wait_until_deleted(txns, id, caller).await.map(|()| None);
    };
    // The keeper was faster.
    if members.is_empty() && counted > Timestamp::ZERO {
        members = members_at(&records, id, Timestamp(counted.0 - 1)).await.unwrap_or_default();
    }
    Ok((!members.is_empty()).then(|| members.into_iter().filter_map(|it| it.key).collect()))
}

/// Waits until the keeper has deleted the keys of a lease. The caller must not delete those of a
/// lease that the keeper does not know: they may belong to one that is being restored.
pub(super) async fn wait_until_deleted(
    txns: &TxnClient,
    id: LeaseId,
    caller: Option<Rc<dyn Caller>>,
) -> Result<(), Error> {
    let mut retry = txns.calls().retry();
    let keys = [Record::Epoch, Record::Grant(id), Record::Count(id)].map(Record::key);
    while let [Some(_), None, Some(_)] =
        txns.snapshot(At::Now).await?.for_begun_work().batch_get(&keys).await?[..]
    {
        // Before the first lease, these keys are a user's.
        if txns.leases_since().await? == Since::NEVER {
            break;
        }
        if caller.as_ref().is_some_and(|caller| caller.is_crowded()) {
            return Err(Error::timed_out(txns.calls().timeout()));
        }
        let why = Refusal::invalid("they may be many or locked, or their region unavailable");
        retry.after(Failure::Again(why.into(), Pause::Growing)).await?;
    }
    Ok(())
}

async fn members_at(records: &TxnClient, id: LeaseId, at: Timestamp) -> Result<Vec<Member>, Error> {
    let past = records.snapshot(At::Timestamp(at)).await?.for_begun_work();
    let source = Source::Past(&past);
    source.look_up(&source.page(id, b"").await?).await
}

/// The members for a step that is not the last, and where the next one begins.
async fn choose_part(
    source: &Source<'_>,
    id: LeaseId,
    Step { mut page, are_locks_due, .. }: Step,
) -> Result<(Vec<Member>, Cursor), Error> {
    // The members before such a page are locks that earlier steps have passed over.
    let is_rest_of_large = !page.is_full();
    let mut live = Vec::new();
    let mut stale = Vec::new();
    loop {
        for member in source.look_up(&page).await? {
            if member.key.is_some() { &mut live } else { &mut stale }.push(member);
        }
        let has_enough = live.len() > KEYS_AT_ONCE_MAX || stale.len() >= KEYS_AT_ONCE_MAX;
        match page.next.as_ref().filter(|_| !has_enough) {
            Some(from) => page = source.page(id, from).await?,
            None => break,
        }
    }
    if live.len() > KEYS_AT_ONCE_MAX || is_rest_of_large {
        live.retain(|member| are_locks_due || !member.is_lock);
        stale.append(&mut live);
    }
    let left = stale.split_off(KEYS_AT_ONCE_MAX.min(stale.len()));
    let first_left = left.iter().chain(&live).filter_map(Member::name).min();
    let cursor = match first_left.map(<[u8]>::to_vec).or(page.next) {
        Some(from) => Cursor { from, are_locks_due },
        None => Cursor { from: Vec::new(), are_locks_due: true },
    };
    Ok((stale, cursor))
}

/// Deletes members with their keys and fence records, and counts them off. Returns the version that
/// the count had, or `None` if it has left a restored lease alone.
#[compiled_once(?Send)]
async fn remove(
    transaction: &Transaction,
    id: LeaseId,
    members: &[Member],
    progress: Progress,
) -> Result<Option<Timestamp>, Error> {
    let count = Record::Count(id).key();
    let records = vec![Key::new(&count), Key::new(&Record::Grant(id).key())];
    let source = Source::Transaction(transaction);
    let (found, fences) = try_join(transaction.versions(records), source.fences(members)).await?;
    let counted = &found[0];
    if found[1].value.is_some() {
        return Ok(None);
    }
    let all = members.iter().flat_map(|member| member.key.iter().chain([&member.record]));
    let fences = fences.iter().take(FENCES_MAX).map(|(key, _)| key);
    all.chain(fences).try_for_each(|key| transaction.delete(key))?;
    match (progress, &counted.value) {
        (Progress::Partial, value) => {
            let left = value.as_deref().map_or(0, parse_count).saturating_sub(members.len());
            transaction.put(&count, left.to_string().as_bytes())?;
        }
        (Progress::Complete, Some(_)) => transaction.delete(&count)?,
        (Progress::Complete, None) => {}
    }
    Ok(Some(counted.commit_ts))
}
