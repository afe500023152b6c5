//! Users, roles, tokens, limits and quotas.

use super::{DecodeError, check_length, list_length, text};
use crate::Refusal;
use crate::generated::admin_capnp::access_table::{self, limit, quota, role, token, user};
use capnp::{data_list, text_list};
use pinion_security::table::Token;
use pinion_security::{Access, Digest, Prefixes, Quota, Table, UserLimit};
use pinion_types::StoreId;
use std::collections::BTreeSet;
use std::time::Duration;

/// Items of a list at most. The table's own bound allows fewer.
const ITEMS_MAX: u32 = 1 << 15;

/// Reads a list of bounded length.
fn read_all<I: ExactSizeIterator, T, C: Default + Extend<T>>(
    items: I,
    read: impl Fn(I::Item) -> Result<T, DecodeError>,
) -> Result<C, DecodeError> {
    let length = u32::try_from(items.len()).unwrap_or(u32::MAX);
    check_length("the length of a list of users, roles or tokens", length, ITEMS_MAX)?;
    let mut all = C::default();
    for item in items {
        all.extend([read(item)?]);
    }
    Ok(all)
}

/// Reads the hash of a token.
pub fn read_digest(bytes: &[u8]) -> Result<Digest, Refusal> {
    bytes.try_into().map(Digest).map_err(|_| Refusal::invalid("a hash has 32 bytes"))
}

/// A time in milliseconds, where 0 stands for none.
pub(crate) fn read_time(ms: u64) -> Option<Duration> {
    (ms > 0).then(|| Duration::from_millis(ms))
}

pub(crate) fn time_ms(time: Option<Duration>) -> u64 {
    time.map_or(0, |time| u64::try_from(time.as_millis()).unwrap_or(u64::MAX).max(1))
}

/// A user's name, where an empty one stands for none.
pub(crate) fn read_owner(name: capnp::text::Reader<'_>) -> Option<String> {
    (!name.is_empty()).then(|| text(name))
}

pub(crate) fn read_prefixes(
    read: data_list::Reader<'_>,
    write: data_list::Reader<'_>,
) -> Result<Prefixes, DecodeError> {
    let list = |list: data_list::Reader<'_>| read_all(list.iter(), |it| Ok(it?.to_vec()));
    Ok(Prefixes::new(list(read)?, list(write)?))
}

/// Writes prefixes to the list that `init` makes for so many.
pub(crate) fn write_prefixes<'a>(
    prefixes: &[Vec<u8>],
    init: impl FnOnce(u32) -> data_list::Builder<'a>,
) {
    let mut list = init(list_length(prefixes.len()));
    (0..).zip(prefixes).for_each(|(index, prefix)| list.set(index, prefix));
}

pub(crate) fn write_role(mut builder: role::Builder<'_>, name: &str, keys: &Prefixes) {
    builder.set_name(name);
    write_prefixes(keys.list(Access::Read), |count| builder.reborrow().init_read(count));
    write_prefixes(keys.list(Access::Write), |count| builder.init_write(count));
}

pub(crate) fn read_role(reader: role::Reader<'_>) -> Result<(String, Prefixes), DecodeError> {
    Ok((text(reader.get_name()?), read_prefixes(reader.get_read()?, reader.get_write()?)?))
}

/// Writes names to the list that `init` makes for so many.
pub(crate) fn write_names<'a>(
    names: &BTreeSet<String>,
    init: impl FnOnce(u32) -> text_list::Builder<'a>,
) {
    let mut list = init(list_length(names.len()));
    (0..).zip(names).for_each(|(index, name)| list.set(index, name.as_str()));
}

pub(crate) fn read_names(list: text_list::Reader<'_>) -> Result<BTreeSet<String>, DecodeError> {
    read_all(list.iter(), |it| Ok(text(it?)))
}

pub(crate) fn write_user(mut builder: user::Builder<'_>, name: &str, roles: &BTreeSet<String>) {
    builder.set_name(name);
    write_names(roles, |count| builder.init_roles(count));
}

pub(crate) fn read_user(
    reader: user::Reader<'_>,
) -> Result<(String, BTreeSet<String>), DecodeError> {
    Ok((text(reader.get_name()?), read_names(reader.get_roles()?)?))
}

fn write_token(mut builder: token::Builder<'_>, hash: &Digest, token: &Token) {
    builder.set_hash(&hash.0);
    builder.set_user(token.user.as_deref().unwrap_or_default());
    builder.set_expires_ms(time_ms(token.expires.map(pinion_types::ClusterTime::since_epoch)));
    if let Some((store, key)) = token.spent {
        builder.set_spent_for_store_id(store.0);
        builder.set_spent_for_key(&key.0);
    }
}

fn read_token(reader: token::Reader<'_>) -> Result<(Digest, Token), DecodeError> {
    let mut token = Token::default();
    token.user = read_owner(reader.get_user()?);
    token.expires = read_time(reader.get_expires_ms()).map(pinion_types::ClusterTime::of_date);
    if let store @ 1.. = reader.get_spent_for_store_id() {
        token.spent = Some((StoreId(store), read_digest(reader.get_spent_for_key()?)?));
    }
    Ok((read_digest(reader.get_hash()?)?, token))
}

pub(crate) fn write_limit(mut builder: limit::Builder<'_>, user: &str, limit: &UserLimit) {
    builder.set_user(user);
    builder.set_limits_calls(limit.calls_per_second.is_some());
    builder.set_calls_per_second(limit.calls_per_second.unwrap_or_default());
    builder.set_limits_bytes(limit.bytes_per_second.is_some());
    builder.set_bytes_per_second(limit.bytes_per_second.unwrap_or_default());
    builder.set_low_priority(limit.is_low_priority);
}

pub(crate) fn read_limit(reader: limit::Reader<'_>) -> Result<(String, UserLimit), DecodeError> {
    let calls = reader.get_limits_calls().then_some(reader.get_calls_per_second());
    let bytes = reader.get_limits_bytes().then_some(reader.get_bytes_per_second());
    Ok((text(reader.get_user()?), UserLimit::new(calls, bytes, reader.get_low_priority())))
}

pub(crate) fn write_quota(mut builder: quota::Builder<'_>, name: &str, quota: &Quota) {
    builder.set_name(name);
    builder.set_prefix(&quota.prefix);
    builder.set_bytes_max(quota.bytes_max);
}

pub(crate) fn read_quota(reader: quota::Reader<'_>) -> Result<(String, Quota), DecodeError> {
    Ok((text(reader.get_name()?), Quota::new(reader.get_prefix()?, reader.get_bytes_max())))
}

/// Leaves both fields unset until there is something for them, because they are a new format.
fn write_limits(mut builder: access_table::Builder<'_>, table: &Table) {
    if !table.has_limits() && !builder.has_limits() && !builder.has_quotas() {
        return;
    }
    let mut list = builder.reborrow().init_limits(list_length(table.limits.len()));
    for (index, (user, limit)) in (0..).zip(&table.limits) {
        write_limit(list.reborrow().get(index), user, limit);
    }
    let mut list = builder.init_quotas(list_length(table.quotas.len()));
    for (index, (name, quota)) in (0..).zip(&table.quotas) {
        write_quota(list.reborrow().get(index), name, quota);
    }
}

/// Writes the table of users, roles and tokens.
pub fn write_table(mut builder: access_table::Builder<'_>, table: &Table) {
    builder.set_version(table.version);
    builder.set_last_store_id(table.last_store.0);
    let mut list = builder.reborrow().init_roles(list_length(table.roles.len()));
    for (index, (name, keys)) in (0..).zip(&table.roles) {
        write_role(list.reborrow().get(index), name, keys);
    }
    let mut list = builder.reborrow().init_users(list_length(table.users.len()));
    for (index, (name, roles)) in (0..).zip(&table.users) {
        let mut user = list.reborrow().get(index);
        user.set_generation(table.generations.get(name).copied().unwrap_or(0));
        write_user(user, name, roles);
    }
    let mut list = builder.reborrow().init_tokens(list_length(table.tokens.len()));
    for (index, (hash, token)) in (0..).zip(&table.tokens) {
        write_token(list.reborrow().get(index), hash, token);
    }
    write_limits(builder.reborrow(), table);
    write_names(&table.exceeded, |count| builder.reborrow().init_exceeded_quotas(count));
    let mut list = builder.init_revoked(list_length(table.revoked.len()));
    (0..).zip(&table.revoked).for_each(|(index, content)| list.set(index, &content.0));
}

/// Reads the table of users, roles and tokens.
pub fn read_table(reader: access_table::Reader<'_>) -> Result<Table, DecodeError> {
    let mut table = Table::default();
    (table.version, table.last_store) = (reader.get_version(), StoreId(reader.get_last_store_id()));
    table.roles = read_all(reader.get_roles()?.iter(), read_role)?;
    table.users = read_all(reader.get_users()?.iter(), read_user)?;
    for user in reader.get_users()?.iter().filter(|user| user.get_generation() > 0) {
        table.generations.insert(text(user.get_name()?), user.get_generation());
    }
    table.tokens = read_all(reader.get_tokens()?.iter(), read_token)?;
    table.revoked = read_all(reader.get_revoked()?.iter(), |it| Ok(read_digest(it?)?))?;
    table.limits = read_all(reader.get_limits()?.iter(), read_limit)?;
    table.quotas = read_all(reader.get_quotas()?.iter(), read_quota)?;
    table.exceeded = read_names(reader.get_exceeded_quotas()?)?;
    Ok(table)
}
