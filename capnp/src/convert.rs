//! Between the schema's structs and plain types, both ways. A round trip changes nothing.
//!
//! Everything here may come from an adversary: no index, no cast and no size is taken on trust.

pub mod access;
pub mod addresses;
pub mod exception;
pub(crate) mod oversized;
pub mod refusal;
pub mod region;
pub mod sight;

use crate::Refusal;
use pinion_types::Oversized;

/// Why a message could not be turned into a plain type.
#[derive(Debug)]
pub enum DecodeError {
    /// It is no valid Cap'n Proto of this schema: an exception for the caller.
    Malformed(capnp::Error),
    /// It is valid and makes no sense: an error as data.
    Refused(Refusal),
}

impl From<capnp::Error> for DecodeError {
    fn from(error: capnp::Error) -> Self {
        Self::Malformed(error)
    }
}

impl From<capnp::NotInSchema> for DecodeError {
    fn from(error: capnp::NotInSchema) -> Self {
        Self::Malformed(error.into())
    }
}

impl From<Refusal> for DecodeError {
    fn from(error: Refusal) -> Self {
        Self::Refused(error)
    }
}

/// The refusal of something that is over its limit.
pub fn too_large(what: Oversized, limit: usize, got: usize) -> Refusal {
    Refusal::TooLarge { what, limit: limit as u64, got: got as u64 }
}

/// Refuses a list that is longer than `limit`.
#[inline]
pub fn check_length(what: &'static str, length: u32, limit: u32) -> Result<(), Refusal> {
    match length > limit {
        true => Err(too_large(Oversized::other(what), limit as usize, length as usize)),
        false => Ok(()),
    }
}

/// A list's length as the schema counts it.
#[inline]
pub fn list_length(length: usize) -> u32 {
    u32::try_from(length).expect("lists on the wire are bounded far below 2^29 entries")
}

/// Most listen addresses of one store.
const ADDRESSES_MAX: u32 = 4096;

pub(crate) fn write_addresses(mut list: capnp::text_list::Builder<'_>, addresses: &[String]) {
    for (index, address) in (0..).zip(addresses) {
        list.set(index, address.as_str());
    }
}

pub(crate) fn read_addresses(
    list: capnp::text_list::Reader<'_>,
) -> Result<Vec<String>, DecodeError> {
    if list.len() > ADDRESSES_MAX {
        return Err(Refusal::invalid(format!("{} addresses of one store", list.len())).into());
    }
    Ok(list.iter().map(|address| Ok(text(address?))).collect::<Result<_, capnp::Error>>()?)
}

/// Texts about shortages of one store, and bytes of each, at most.
const SHORTAGES_MAX: usize = 8;
const SHORTAGE_BYTES_MAX: usize = 500;

/// How many of a store's shortages are sent.
pub fn shortages_length(shortages: &[String]) -> u32 {
    list_length(shortages.len().min(SHORTAGES_MAX))
}

/// Writes as many as the list takes, and of a long one the beginning.
pub fn write_shortages(mut list: capnp::text_list::Builder<'_>, shortages: &[String]) {
    for (index, text) in (0..list.len()).zip(shortages) {
        list.set(index, &text[..text.floor_char_boundary(SHORTAGE_BYTES_MAX)]);
    }
}

/// Reads the texts about a store's shortages.
pub fn read_shortages(list: capnp::text_list::Reader<'_>) -> Result<Vec<String>, DecodeError> {
    check_length("the number of shortages", list.len(), list_length(SHORTAGES_MAX))?;
    let read = |shortage: capnp::Result<capnp::text::Reader<'_>>| {
        let shortage = shortage?;
        match shortage.len() > SHORTAGE_BYTES_MAX {
            true => Err(too_large(
                Oversized::other("a shortage's bytes"),
                SHORTAGE_BYTES_MAX,
                shortage.len(),
            )
            .into()),
            false => Ok(text(shortage)),
        }
    };
    list.iter().map(read).collect()
}

/// Milliseconds as the schema's 32 bits hold them; longer is as long as they hold.
pub(crate) fn millis32(duration: std::time::Duration) -> u32 {
    u32::try_from(duration.as_millis()).unwrap_or(u32::MAX)
}

/// A text's content; what is not UTF-8 is replaced.
pub fn text(reader: capnp::text::Reader<'_>) -> String {
    String::from_utf8_lossy(reader.as_bytes()).into_owned()
}

/// Refuses a range deletion that has no bound at all. Null pointers read as empty bounds, so a
/// request that was never filled in would delete all keys.
pub(crate) fn check_range_is_set(has_start: bool, has_end: bool) -> Result<(), Refusal> {
    if has_start || has_end {
        return Ok(());
    }
    Err(Refusal::invalid(
        "the range to delete has no start and no end; to delete all keys, set both to empty data",
    ))
}
