//! The call about leases, its answer, and the changes that name a lease.

use super::answer::Payload;
use super::computed::{edit_words, read_edit, write_edit};
use super::error::{read_txn_error, write_txn_error};
use super::parts::{check_value, key_within, read_condition, write_condition};
use super::read_list;
use crate::convert::{DecodeError, list_length, millis32, sight, text, too_large};
use crate::generated::txn_capnp::{lease, lease_answer, lease_request, mutation};
use crate::interface::Call;
use crate::limits::RequestLimits;
use bytes::Bytes;
use capnp::{any_pointer, primitive_list, struct_list};
use pinion_txn::compute::Edit;
use pinion_txn::lease::wait_queue::{NAMED_MAX, QueueCall, WAIT_MAX};
use pinion_txn::lease::{
    AT_ONCE_MAX, KEY_BYTES_MAX, KEYS_AT_ONCE_MAX, LeaseAction, LeaseCall, LeaseError, LeaseId,
    LeaseInfo, LeaseState, check_ttl,
};
use pinion_txn::{Change, Key, Mutation};
use pinion_types::{Oversized, Refusal, TxnRefusal};
use std::time::Duration;

const COUNT: &str = "the number of leases";
/// Words of a lease in a message, without its keys.
const LEASE_WORDS: usize = 8;

/// The answer to a [`LeaseCall`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leases(pub Vec<LeaseState>);

/// A change, a demand that a lease lives, or a put with a lease.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeasedEdit {
    /// `None` for a demand.
    pub edit: Option<Edit>,
    /// `None` for an ordinary change.
    pub lease: Option<LeaseId>,
    /// Whether a put with a lease takes a lock.
    pub is_lock: bool,
}

impl From<Edit> for LeasedEdit {
    fn from(edit: Edit) -> Self {
        Self { edit: Some(edit), lease: None, is_lock: false }
    }
}

impl Call for LeaseCall {
    type Params = lease_request::Owned;
    type Answer = Result<Leases, TxnRefusal>;

    fn write(&self, mut params: lease_request::Builder<'_>) {
        params.set_user(self.user.as_str());
        match self.action {
            LeaseAction::KeepAlive(ref ids) => {
                write_ids(params.init_keep_alive(list_length(ids.len())), ids);
            }
            LeaseAction::Grant(ttl) => params.set_grant(millis32(ttl)),
            LeaseAction::Revoke(id) => params.set_revoke(id.into()),
            LeaseAction::Describe(id) => params.set_describe(id.into()),
            LeaseAction::DescribeFrom(id, ref from) => {
                params.set_describe(id.into());
                params.set_keys_from(from);
            }
            LeaseAction::AllowLarge => params.set_allow_large(true),
            LeaseAction::AllowLockMarks => params.set_allow_lock_marks(true),
            LeaseAction::ListAfter(id) => params.set_list_after(id.into()),
            LeaseAction::Reload => params.set_reload(()),
        }
    }

    fn read(
        params: lease_request::Reader<'_>,
        limits: &RequestLimits,
    ) -> Result<Self, DecodeError> {
        let action = match params.which()? {
            lease_request::KeepAlive(_) if params.get_allow_large() => LeaseAction::AllowLarge,
            lease_request::KeepAlive(_) if params.get_allow_lock_marks() => {
                LeaseAction::AllowLockMarks
            }
            lease_request::KeepAlive(ids) => LeaseAction::KeepAlive(read_ids(ids?, AT_ONCE_MAX)?),
            lease_request::Grant(ttl_ms) => LeaseAction::Grant(check_ttl(duration(ttl_ms))?),
            lease_request::Revoke(id) => LeaseAction::Revoke(id.into()),
            lease_request::Describe(id) => match params.get_keys_from()? {
                [] => LeaseAction::Describe(id.into()),
                from => LeaseAction::DescribeFrom(
                    id.into(),
                    key_within(from, limits.key_bytes_max)?.into(),
                ),
            },
            lease_request::ListAfter(id) => LeaseAction::ListAfter(id.into()),
            lease_request::Reload(()) => LeaseAction::Reload,
        };
        Ok(Self { action, user: text(params.get_user()?) })
    }

    fn words(&self) -> usize {
        match &self.action {
            LeaseAction::DescribeFrom(_, from) => from.len().div_ceil(8),
            action => action.ids().len(),
        }
    }
}

fn write_ids(mut list: primitive_list::Builder<'_, u64>, ids: &[LeaseId]) {
    (0..).zip(ids).for_each(|(index, id)| list.set(index, (*id).into()));
}

fn read_ids(
    ids: primitive_list::Reader<'_, u64>,
    limit: usize,
) -> Result<Vec<LeaseId>, DecodeError> {
    read_list(COUNT, ids.len(), limit, ids.iter(), |id| Ok(id.into()))
}

/// Whether the parameters of `lease` are a [`QueueCall`].
pub fn has_line(params: any_pointer::Reader<'_>) -> bool {
    params.get_as::<lease_request::Reader<'_>>().is_ok_and(|params| params.has_line())
}

impl Call for QueueCall {
    type Params = lease_request::Owned;
    type Answer = Result<Leases, TxnRefusal>;

    fn write(&self, mut params: lease_request::Builder<'_>) {
        params.set_user(self.user.as_str());
        let mut line = params.init_line();
        line.set_key(&self.key);
        line.set_wait_ms(millis32(self.wait));
        write_ids(line.reborrow().init_waiting(list_length(self.waiting.len())), &self.waiting);
        write_ids(line.init_leaving(list_length(self.leaving.len())), &self.leaving);
    }

    fn read(params: lease_request::Reader<'_>, _: &RequestLimits) -> Result<Self, DecodeError> {
        if !matches!(params.which()?, lease_request::KeepAlive(Ok(ids)) if ids.is_empty()) {
            return Err(Refusal::invalid("a call with `line` can do nothing else").into());
        }
        let line = params.get_line()?;
        let key = line.get_key()?;
        if key.len() > KEY_BYTES_MAX {
            return Err(too_large(Oversized::LeasedKey, KEY_BYTES_MAX, key.len()).into());
        }
        Ok(Self {
            key: key_within(key, KEY_BYTES_MAX)?.to_vec(),
            waiting: read_ids(line.get_waiting()?, NAMED_MAX)?,
            leaving: read_ids(line.get_leaving()?, NAMED_MAX)?,
            wait: duration(line.get_wait_ms()).min(WAIT_MAX),
            user: text(params.get_user()?),
        })
    }

    fn words(&self) -> usize {
        self.key.len().div_ceil(8) + self.waiting.len() + self.leaving.len()
    }
}

impl Payload for Leases {
    type Results = lease_answer::Owned;

    fn write(&self, results: lease_answer::Builder<'_>) {
        let mut list = results.init_leases(list_length(self.0.len()));
        for (index, state) in (0..).zip(&self.0) {
            write_state(list.reborrow().get(index), state);
        }
    }

    fn write_error(refusal: &TxnRefusal, results: lease_answer::Builder<'_>) {
        write_txn_error(results.init_error(), refusal);
    }

    fn read(results: lease_answer::Reader<'_>) -> Result<Result<Self, TxnRefusal>, DecodeError> {
        Ok(match results.which()? {
            lease_answer::Leases(list) => {
                let list = list?;
                Ok(Self(read_list(COUNT, list.len(), AT_ONCE_MAX, list.iter(), read_state)?))
            }
            lease_answer::Error(error) => Err(read_txn_error(error?)?),
        })
    }

    fn words(&self) -> usize {
        let keys =
            self.0.iter().flatten().flat_map(|info| info.keys.iter().chain(&info.resume_key));
        self.0.len() * LEASE_WORDS + keys.map(|key| key.len() / 8 + 2).sum::<usize>()
    }
}

fn write_state(mut builder: lease::Builder<'_>, state: &LeaseState) {
    builder.set_id(state.as_ref().map_or_else(|error| error.id(), |info| info.id).into());
    let info = match state {
        Ok(info) => info,
        Err(LeaseError::Foreign(_)) => return builder.set_foreign(()),
        Err(_) => return builder.set_ended(()),
    };
    let mut alive = builder.init_alive();
    alive.set_ttl_ms(millis32(info.ttl));
    alive.set_left_ms(millis32(info.left));
    alive.set_first(info.is_first);
    alive.set_owner(info.owner.as_str());
    if let Some(key) = info.resume_key.as_deref().and_then(sight::first_visible) {
        alive.set_resume_key(&key);
    }
    let keys: Vec<&Vec<u8>> = info.keys.iter().filter(|key| sight::is_visible(key)).collect();
    let mut list = alive.init_keys(list_length(keys.len()));
    (0..).zip(keys).for_each(|(index, key)| list.set(index, key));
}

fn read_state(reader: lease::Reader<'_>) -> Result<LeaseState, DecodeError> {
    let id = reader.get_id().into();
    let alive = match reader.which()? {
        lease::Ended(()) => return Ok(Err(LeaseError::Ended(id))),
        lease::Foreign(()) => return Ok(Err(LeaseError::Foreign(id))),
        lease::Alive(alive) => alive,
    };
    let (mut info, keys) = (LeaseInfo::default(), alive.get_keys()?);
    (info.id, info.owner) = (id, text(alive.get_owner()?));
    info.is_first = alive.get_first();
    (info.ttl, info.left) = (duration(alive.get_ttl_ms()), duration(alive.get_left_ms()));
    let read = |key: capnp::Result<&[u8]>| Ok(key?.to_vec());
    info.keys = read_list("the number of keys", keys.len(), KEYS_AT_ONCE_MAX, keys.iter(), read)?;
    info.resume_key = Some(alive.get_resume_key()?.to_vec()).filter(|key| !key.is_empty());
    Ok(Ok(info))
}

fn duration(ms: u32) -> Duration {
    Duration::from_millis(ms.into())
}

/// Whether a list of changes has one that names a lease.
pub(super) fn has_leased(list: struct_list::Reader<'_, mutation::Owned>) -> bool {
    list.iter()
        .any(|it| matches!(it.which(), Ok(mutation::PutLeased(_) | mutation::DemandLease(_))))
}

pub(super) fn leased_words(edits: &[LeasedEdit]) -> usize {
    edits.iter().map(|it| edit_words(it.edit.as_slice()) + LEASE_WORDS).sum()
}

pub(super) fn write_leased(
    mut list: struct_list::Builder<'_, mutation::Owned>,
    edits: &[LeasedEdit],
) {
    for (index, LeasedEdit { edit, lease, is_lock }) in (0..).zip(edits) {
        let mut builder = list.reborrow().get(index);
        match (edit, *lease) {
            (
                Some(Edit::Given(Mutation { key, change: Change::Put(value), condition })),
                Some(id),
            ) => {
                builder.set_key(&key.caller_key_inline());
                let mut leased = builder.reborrow().init_put_leased();
                leased.set_value(value);
                leased.set_lease(id.into());
                leased.set_is_lock(*is_lock);
                write_condition(builder, condition.as_ref());
            }
            (Some(edit), None) => write_edit(builder, edit),
            (None, Some(id)) => builder.set_demand_lease(id.into()),
            other => unreachable!("the schema has no place for {other:?}"),
        }
    }
}

/// Reads changes of any kind, and keeps their order.
pub(super) fn read_leased(
    list: struct_list::Reader<'_, mutation::Owned>,
    limits: &RequestLimits,
) -> Result<Vec<LeasedEdit>, DecodeError> {
    let read = |reader: mutation::Reader<'_>| match reader.which()? {
        mutation::PutLeased(leased) => {
            let leased = leased?;
            let value = Bytes::copy_from_slice(check_value(leased.get_value()?, limits)?);
            let put = Mutation {
                key: Key::new(key_within(reader.get_key()?, limits.key_bytes_max)?),
                change: Change::Put(value),
                condition: read_condition(reader, limits)?,
            };
            let lease = Some(leased.get_lease().into());
            Ok(LeasedEdit { edit: Some(Edit::Given(put)), lease, is_lock: leased.get_is_lock() })
        }
        mutation::DemandLease(id) => {
            if !reader.get_key()?.is_empty() || read_condition(reader, limits)?.is_some() {
                return Err(Refusal::invalid("demandLease takes no key and no condition").into());
            }
            Ok(LeasedEdit { edit: None, lease: Some(id.into()), is_lock: false })
        }
        _ => read_edit(reader, limits).map(LeasedEdit::from),
    };
    read_list("the number of changes", list.len(), limits.operations_max, list.iter(), read)
}
