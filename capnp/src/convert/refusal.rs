//! Errors as data.
//!
//! The schema has fewer kinds than [`Refusal`] has variants, because a client takes a kind that it
//! does not know for an unknown outcome. The other variants are a kind with a code, or with the
//! region 0, which does not exist.
//!
//! The code is text, because an enum of the schema cannot be null. A store does not pass on a code
//! that it does not know.

use super::oversized::{phrase, read_oversized};
use super::region::{read_peer, read_region, write_peer, write_region};
use super::{DecodeError, list_length, millis32, text};
use crate::Refusal;
use crate::generated::common_capnp::error::{
    Builder, Reader, WhichReader, epoch_not_match, not_leader,
};
use pinion_types::{ErrorCode, Peer, RegionId, StoreId};
use std::cell::Cell;
use std::fmt::{Display, Write as _};
use std::time::Duration;

/// Most regions that `epochNotMatch` may carry.
const REGIONS_MAX: u32 = 1024;
/// The region in an error that is about no region.
const NO_REGION: RegionId = RegionId(0);
/// A thread keeps the memory of a text up to this size.
const KEPT_TEXT_BYTES_MAX: usize = 4096;

thread_local! {
    /// Keeps its memory, because conflicts and a busy store's refusals are frequent.
    static TEXT: Cell<String> = const { Cell::new(String::new()) };
}

/// Writes a refusal as the schema's `Error`.
pub fn write_error(builder: Builder<'_>, error: &Refusal) {
    let error = &*super::sight::refusal(error);
    with_text(error, |text| write_worded_error(builder, error, text));
}

/// The same with a text in place of the refusal's own. Neither may name a key that the caller must
/// not see.
pub fn write_worded_error(mut builder: Builder<'_>, error: &Refusal, text: &str) {
    write_message(builder.reborrow(), error, text);
    if let Some(code) = error.code() {
        builder.set_code(code.name());
    }
    write_kind(builder, error);
}

/// Lends an error's text to `write`.
pub(crate) fn with_text(error: &dyn Display, write: impl FnOnce(&str)) {
    let mut text = TEXT.take();
    text.clear();
    // Writing to a string cannot fail.
    let _ = write!(text, "{error}");
    write(&text);
    if text.capacity() <= KEPT_TEXT_BYTES_MAX {
        TEXT.set(text);
    }
}

fn write_not_leader(builder: Builder<'_>, region: RegionId, leader: Option<Peer>) {
    let mut group = builder.init_not_leader();
    group.set_region_id(region.0);
    if let Some(leader) = leader {
        if let Some(address) = super::addresses::of(leader.store) {
            group.set_leader_address(address);
        }
        write_peer(group.init_leader(), leader);
    }
}

fn write_kind(mut builder: Builder<'_>, error: &Refusal) {
    match error {
        Refusal::NotLeader { region, leader } => {
            write_not_leader(builder, *region, *leader);
        }
        Refusal::RegionNotFound(region) => {
            builder.init_region_not_found().set_region_id(region.0);
        }
        Refusal::NoRegionForKey => builder.init_region_not_found().set_region_id(NO_REGION.0),
        Refusal::CutOff => builder.init_not_leader().set_region_id(NO_REGION.0),
        Refusal::KeyNotInRegion { key, region, start, end } => {
            let mut group = builder.init_key_not_in_region();
            group.set_region_id(region.0);
            group.set_key(key);
            group.set_start(start);
            group.set_end(end);
        }
        Refusal::EpochNotMatch { current } => {
            let group = builder.init_epoch_not_match();
            let mut regions = group.init_current_regions(list_length(current.len()));
            for (index, region) in (0..).zip(current) {
                write_region(regions.reborrow().get(index), region);
            }
        }
        Refusal::StaleCommand => builder.set_stale_command(()),
        Refusal::StoreNotMatch { requested, actual } => {
            let mut group = builder.init_store_not_match();
            group.set_requested_store_id(requested.0);
            group.set_actual_store_id(actual.0);
        }
        Refusal::ServerBusy { retry_after } | Refusal::RateLimited { retry_after } => {
            builder.init_server_busy().set_retry_after_ms(millis32(*retry_after));
        }
        Refusal::DiskFull => builder.set_disk_full(()),
        Refusal::QuotaExceeded { quota, prefix } => {
            builder.set_quota(quota.as_str());
            if let Some(prefix) = prefix {
                builder.set_quota_prefix(prefix);
            }
            builder.set_disk_full(());
        }
        Refusal::InvalidArgument(_) => builder.set_invalid_argument(()),
        Refusal::TooLarge { limit, got, .. } => {
            let mut group = builder.init_too_large();
            group.set_limit(*limit);
            group.set_got(*got);
        }
        Refusal::Corruption { file, offset, .. } => {
            let mut group = builder.init_corruption();
            group.set_file(file.as_str());
            group.set_offset(*offset);
        }
        Refusal::BatchSpansRegions => builder.set_batch_spans_regions(()),
        Refusal::TimedOut => builder.set_timed_out(()),
        Refusal::ShuttingDown => builder.set_shutting_down(()),
        Refusal::Undetermined => builder.set_undetermined(()),
        Refusal::ClusterNotMatch { requested, actual } => {
            let mut group = builder.init_cluster_not_match();
            group.set_requested_cluster_id(*requested);
            group.set_actual_cluster_id(*actual);
        }
        Refusal::Internal(_) => builder.set_internal(()),
    }
}

/// The text that goes beside the union: what the variant has of its own, else its whole `text`.
fn write_message(mut builder: Builder<'_>, error: &Refusal, text: &str) {
    match error {
        Refusal::InvalidArgument(message)
        | Refusal::Internal(message)
        | Refusal::Corruption { message, .. } => builder.set_message(message.as_str()),
        Refusal::TooLarge { what, .. } => builder.set_message(phrase(what)),
        Refusal::NoRegionForKey => {
            builder.set_message(Refusal::RegionNotFound(NO_REGION).to_string());
        }
        _ => builder.set_message(text),
    }
}

/// Reads the schema's `Error`.
pub fn read_error(reader: Reader<'_>) -> Result<Refusal, DecodeError> {
    let message = text(reader.get_message()?);
    let code = text(reader.get_code()?);
    let Ok(which) = reader.which() else {
        return Ok(Refusal::Internal(format!("an error of a newer kind: {message}")));
    };
    Ok(match which {
        WhichReader::Internal(()) => Refusal::Internal(message),
        WhichReader::NotLeader(group) => read_not_leader(group)?,
        WhichReader::RegionNotFound(group) => match RegionId(group.get_region_id()) {
            NO_REGION => Refusal::NoRegionForKey,
            region => Refusal::RegionNotFound(region),
        },
        WhichReader::KeyNotInRegion(group) => Refusal::KeyNotInRegion {
            key: group.get_key()?.to_vec(),
            region: RegionId(group.get_region_id()),
            start: group.get_start()?.to_vec(),
            end: group.get_end()?.to_vec(),
        },
        WhichReader::EpochNotMatch(group) => read_epoch_not_match(group)?,
        WhichReader::StaleCommand(()) => Refusal::StaleCommand,
        WhichReader::StoreNotMatch(group) => Refusal::StoreNotMatch {
            requested: StoreId(group.get_requested_store_id()),
            actual: StoreId(group.get_actual_store_id()),
        },
        WhichReader::ServerBusy(group) => {
            let retry_after = Duration::from_millis(group.get_retry_after_ms().into());
            if code == ErrorCode::RateLimited.name() {
                Refusal::RateLimited { retry_after }
            } else {
                Refusal::ServerBusy { retry_after }
            }
        }
        WhichReader::DiskFull(()) => match text(reader.get_quota()?) {
            quota if quota.is_empty() => Refusal::DiskFull,
            quota => {
                let prefix = reader.has_quota_prefix().then(|| reader.get_quota_prefix());
                Refusal::QuotaExceeded { quota, prefix: prefix.transpose()?.map(Box::from) }
            }
        },
        WhichReader::InvalidArgument(()) => Refusal::InvalidArgument(message),
        WhichReader::TooLarge(group) => {
            let what = read_oversized(message, &code);
            Refusal::TooLarge { what, limit: group.get_limit(), got: group.get_got() }
        }
        WhichReader::Corruption(group) => Refusal::Corruption {
            file: text(group.get_file()?),
            offset: group.get_offset(),
            message,
        },
        WhichReader::BatchSpansRegions(()) => Refusal::BatchSpansRegions,
        WhichReader::TimedOut(()) => Refusal::TimedOut,
        WhichReader::ShuttingDown(()) => Refusal::ShuttingDown,
        WhichReader::Undetermined(()) => Refusal::Undetermined,
        WhichReader::ClusterNotMatch(group) => Refusal::ClusterNotMatch {
            requested: group.get_requested_cluster_id(),
            actual: group.get_actual_cluster_id(),
        },
    })
}

fn read_not_leader(group: not_leader::Reader<'_>) -> Result<Refusal, DecodeError> {
    let leader = if group.has_leader() { Some(read_peer(group.get_leader()?)?) } else { None };
    Ok(match (RegionId(group.get_region_id()), leader) {
        (NO_REGION, None) => Refusal::CutOff,
        (region, leader) => Refusal::NotLeader { region, leader },
    })
}

fn read_epoch_not_match(group: epoch_not_match::Reader<'_>) -> Result<Refusal, DecodeError> {
    let regions = group.get_current_regions()?;
    if regions.len() > REGIONS_MAX {
        return Err(Refusal::invalid(format!("{} regions in one error", regions.len())).into());
    }
    let current = regions.iter().map(read_region).collect::<Result<_, _>>()?;
    Ok(Refusal::EpochNotMatch { current })
}

#[cfg(test)]
mod tests;
