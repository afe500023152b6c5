//! What several calls have in common: keys, changes, and what they say of time.

use super::read_list;
use crate::Refusal;
use crate::convert::{DecodeError, too_large};
use crate::generated::txn_capnp as schema;
use crate::limits::{KEY_BYTES_MAX, RequestLimits};
use bytes::Bytes;
use pinion_txn::command::BlockedReader;
use pinion_txn::deadlock::CYCLE_MAX;
use pinion_txn::{Change, Condition, Key, Mutation, ValueBuffer};
use pinion_types::{Oversized, Timestamp, TxnRefusal};

/// How long a transaction may live at most without a sign of its client, from its start on: a day.
const TTL_MS_MAX: u64 = 24 * 60 * 60 * 1000;

/// Refuses a time that would keep keys locked for days after the client is gone.
pub(super) fn read_ttl(ttl_ms: u64) -> Result<u64, Refusal> {
    match ttl_ms > TTL_MS_MAX {
        true => Err(Refusal::TooLarge {
            what: Oversized::other("ttlMs"),
            limit: TTL_MS_MAX,
            got: ttl_ms,
        }),
        false => Ok(ttl_ms),
    }
}

pub(super) fn read_start_ts(start_ts: u64) -> Result<Timestamp, Refusal> {
    match start_ts {
        0 => Err(Refusal::invalid("0 is the start of no transaction")),
        start_ts => Ok(Timestamp(start_ts)),
    }
}

pub(super) fn write_reader(
    mut builder: schema::blocked_reader::Builder<'_>,
    reader: BlockedReader,
) {
    builder.set_read_ts(reader.read_ts.0);
    builder.set_ttl_ms(reader.ttl_ms);
}

pub(super) fn read_blocked(reader: schema::blocked_reader::Reader<'_>) -> BlockedReader {
    BlockedReader { read_ts: Timestamp(reader.get_read_ts()), ttl_ms: reader.get_ttl_ms() }
}

/// A caller's key that is not given a value. It may have been written under a higher limit.
pub(super) fn check_key<'a>(
    key: &'a [u8],
    limits: &RequestLimits,
) -> Result<&'a [u8], DecodeError> {
    key_within(key, KEY_BYTES_MAX.max(limits.key_bytes_max))
}

pub(super) fn key_within(key: &[u8], bytes_max: usize) -> Result<&[u8], DecodeError> {
    match key {
        [] => Err(Refusal::invalid("the key is empty").into()),
        key if key.len() > bytes_max => Err(too_large(Oversized::Key, bytes_max, key.len()).into()),
        key => Ok(key),
    }
}

pub(super) fn write_keys(mut list: capnp::data_list::Builder<'_>, keys: &[Key]) {
    for (index, key) in (0..).zip(keys) {
        list.set(index, &key.caller_key_inline());
    }
}

pub(super) fn read_keys(
    list: capnp::data_list::Reader<'_>,
    limits: &RequestLimits,
) -> Result<Vec<Key>, DecodeError> {
    let read = |key: capnp::Result<&[u8]>| Ok(Key::new(check_key(key?, limits)?));
    read_list("the number of keys", list.len(), limits.operations_max, list.iter(), read)
}

/// Keys in their order, each once, as commands want them.
pub(super) fn read_key_set(
    list: capnp::data_list::Reader<'_>,
    limits: &RequestLimits,
) -> Result<Vec<Key>, DecodeError> {
    let mut keys = read_keys(list, limits)?;
    keys.sort_unstable();
    keys.dedup();
    Ok(keys)
}

pub(super) fn key_words(keys: &[Key]) -> usize {
    keys.iter().map(|key| key.stored().len() / 8 + 2).sum()
}

pub(super) fn mutation_words(mutations: &[Mutation]) -> usize {
    let value = |mutation: &Mutation| mutation.change.value().map_or(0, <[u8]>::len);
    let words = |mutation: &Mutation| (mutation.key.stored().len() + value(mutation)) / 8 + 12;
    mutations.iter().map(words).sum()
}

pub(super) fn write_mutations(
    mut list: capnp::struct_list::Builder<'_, schema::mutation::Owned>,
    mutations: &[Mutation],
) {
    for (index, mutation) in (0..).zip(mutations) {
        write_mutation(list.reborrow().get(index), mutation);
    }
}

pub(super) fn write_mutation(mut builder: schema::mutation::Builder<'_>, mutation: &Mutation) {
    builder.set_key(&mutation.key.caller_key_inline());
    match &mutation.change {
        Change::Put(value) => builder.set_put(value),
        Change::Delete => builder.set_delete(()),
        Change::Check => builder.set_check(()),
    }
    write_condition(builder, mutation.condition.as_ref());
}

pub(super) fn write_condition(
    builder: schema::mutation::Builder<'_>,
    condition: Option<&Condition>,
) {
    let Some(condition) = condition else { return };
    let mut builder = builder.init_condition();
    match condition {
        Condition::Exists => builder.set_exists(()),
        Condition::Absent => builder.set_absent(()),
        Condition::Equals(value) => builder.set_equals(value),
        Condition::UnchangedSince(ts) => builder.set_unchanged_since(ts.0),
    }
}

pub(super) fn read_mutations(
    list: capnp::struct_list::Reader<'_, schema::mutation::Owned>,
    limits: &RequestLimits,
) -> Result<Vec<Mutation>, DecodeError> {
    let (mut values, mut left) = (ValueBuffer::default(), list.len() as usize);
    let read = |reader: schema::mutation::Reader<'_>| {
        left -= 1;
        read_mutation(reader, limits, |value| values.copy(value, left))
    };
    let mutations =
        read_list("the number of changes", list.len(), limits.operations_max, list.iter(), read)?;
    normalized(mutations)
}

/// Reads changes that take effect one after the other, so a key may have several.
pub(super) fn read_in_order(
    list: capnp::struct_list::Reader<'_, schema::mutation::Owned>,
    limits: &RequestLimits,
) -> Result<Vec<Mutation>, DecodeError> {
    let read = |reader| read_mutation(reader, limits, Bytes::copy_from_slice);
    read_list("the number of changes", list.len(), limits.operations_max, list.iter(), read)
}

pub(super) fn normalized(mutations: Vec<Mutation>) -> Result<Vec<Mutation>, DecodeError> {
    Mutation::normalized(mutations).map_err(|refusal| match refusal {
        TxnRefusal::Store(refusal) => refusal.into(),
        refusal => Refusal::invalid(refusal.to_string()).into(),
    })
}

pub(super) fn read_mutation(
    reader: schema::mutation::Reader<'_>,
    limits: &RequestLimits,
    copy: impl FnOnce(&[u8]) -> Bytes,
) -> Result<Mutation, DecodeError> {
    use schema::mutation::{Add, Append, Check, Delete, DemandLease, Max, Min, Put, PutLeased};
    let change = match reader.which()? {
        Put(value) => Change::Put(copy(check_value(value?, limits)?)),
        Delete(()) => Change::Delete,
        Check(()) => Change::Check,
        PutLeased(_) | DemandLease(_) => {
            return Err(Refusal::invalid("this call takes no lease: use the interface Txn").into());
        }
        Add(_) | Append(_) | Max(_) | Min(_) => {
            let text = "this call takes no computed change: use the interface Txn, or \
                        TxnKv.prewriteComputed";
            return Err(Refusal::invalid(text).into());
        }
    };
    let condition = read_condition(reader, limits)?;
    let key = Key::new(match change {
        Change::Put(_) => key_within(reader.get_key()?, limits.key_bytes_max)?,
        Change::Delete | Change::Check => check_key(reader.get_key()?, limits)?,
    });
    Ok(Mutation { key, change, condition })
}

pub(super) fn read_condition(
    reader: schema::mutation::Reader<'_>,
    limits: &RequestLimits,
) -> Result<Option<Condition>, DecodeError> {
    Ok(match reader.get_condition()?.which()? {
        schema::condition::None(()) => None,
        schema::condition::Exists(()) => Some(Condition::Exists),
        schema::condition::Absent(()) => Some(Condition::Absent),
        schema::condition::Equals(value) => {
            Some(Condition::Equals(Bytes::copy_from_slice(check_value(value?, limits)?)))
        }
        schema::condition::UnchangedSince(ts) => Some(Condition::UnchangedSince(Timestamp(ts))),
    })
}

pub(super) fn write_cycle(mut list: capnp::primitive_list::Builder<'_, u64>, cycle: &[Timestamp]) {
    for (index, start_ts) in (0..).zip(cycle) {
        list.set(index, start_ts.0);
    }
}

pub(super) fn read_cycle(
    list: capnp::primitive_list::Reader<'_, u64>,
) -> Result<Vec<Timestamp>, DecodeError> {
    let what = "the number of a cycle's transactions";
    read_list(what, list.len(), CYCLE_MAX, list.iter(), |start_ts| Ok(Timestamp(start_ts)))
}

pub(super) fn check_value<'a>(
    value: &'a [u8],
    limits: &RequestLimits,
) -> Result<&'a [u8], DecodeError> {
    if value.len() > limits.txn_value_bytes_max {
        let (limit, got) = (limits.txn_value_bytes_max, value.len());
        return Err(too_large(Oversized::TxnValue, limit, got).into());
    }
    Ok(value)
}
