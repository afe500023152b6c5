//! Fills the page of a scan. Each pair is copied once, unless the page has value records.

use super::{PeerReader, values};
use crate::error::ShardError;
use crate::frontend::txn::page_reader::PageReader;
use crate::replica::Peer;
use pinion_capnp::raw::PageBounds;
use pinion_capnp::txn::{FlatPage, FlatPair, Header, ScanKeys};
use pinion_txn::scan::{self, KeyRef, ScanEnd, ScanRange};
use pinion_txn::value::{Stored, ValueRef};
use pinion_txn::{Key, read};
use pinion_types::Refusal;
use std::ops::ControlFlow;

/// Step 4 of a scan of a range of stored keys. `border` is where the next region goes on.
pub(super) async fn read_page(
    peer: &Peer,
    header: &Header,
    scan: &ScanKeys,
    (start, end): (&[u8], &[u8]),
    border: Option<Vec<u8>>,
) -> Result<read::Answer<FlatPage>, Refusal> {
    let range = ScanRange { start, end, is_reverse: scan.is_reverse };
    let bounds = PageBounds { pairs: scan.limit, bytes: scan.bytes_max };
    let (mut page, mut bytes) = (FlatPage::default(), 0);
    let (mut unread, mut caller_key) = (Vec::new(), Vec::new());
    let take = |key: KeyRef<'_>, value: Stored<'_>, commit_ts| {
        let value = match value {
            _ if scan.keys_only => &[][..],
            Stored::Inline(value) => value,
            Stored::Apart(reference) => {
                unread.push((page.pairs().len(), key.to_key(), reference));
                bytes += reference.byte_len();
                &[]
            }
        };
        key.decode_into(&mut caller_key);
        bytes += caller_key.len() + value.len();
        page.push(bounds, FlatPair { key: &caller_key, value, commit_ts });
        match page.pairs().len() >= scan.limit || bytes >= scan.bytes_max {
            true => ControlFlow::Break(()),
            false => ControlFlow::Continue(()),
        }
    };
    let reader = PageReader { region: PeerReader(peer), scan };
    let scanned = scan::scan_stored(&reader, range, scan.read_ts, &header.known, take).await;
    let scanned = scanned.map_err(|error| error.refusal())?;
    if !unread.is_empty() {
        let filled = Box::pin(with_values(peer, &page, &unread)).await;
        page = filled.map_err(|error| error.refusal())?;
    }
    page.resume = match scanned {
        ScanEnd::Complete => border,
        ScanEnd::Blocked(lock) if page.pairs().is_empty() => {
            return Ok(Err(lock));
        }
        ScanEnd::Paused(key) => Some(resume_after(&key.caller_key(), scan.is_reverse)),
        // The caller meets the lock with its next call.
        ScanEnd::Full | ScanEnd::Blocked(_) => {
            page.pairs().outer_keys().map(|(_, last)| resume_after(last, scan.is_reverse))
        }
    };
    Ok(Ok(page))
}

/// A page in which the pairs at these indexes have the values of their records.
async fn with_values(
    peer: &Peer,
    page: &FlatPage,
    unread: &[(usize, Key, ValueRef)],
) -> Result<FlatPage, ShardError> {
    let mut values = values::read_all(peer, unread).await?.into_iter().zip(unread).peekable();
    let value_bytes: usize = unread.iter().map(|(.., reference)| reference.byte_len()).sum();
    let mut filled =
        FlatPage::with_capacity(page.pairs().len(), page.pairs().size_bytes() + value_bytes);
    let bounds = PageBounds::of_count(page.pairs().len());
    for (index, pair) in page.iter().enumerate() {
        match values.next_if(|(_, (unread_index, ..))| *unread_index == index) {
            Some((value, _)) => filled.push(bounds, FlatPair { value: &value, ..pair }),
            None => filled.push(bounds, pair),
        }
    }
    Ok(filled)
}

/// The caller's key at which a scan goes on that has ended with `last`.
fn resume_after(last: &[u8], is_reverse: bool) -> Vec<u8> {
    match is_reverse {
        true => last.to_vec(),
        false => [last, &[0]].concat(),
    }
}
