//! Calls for a range of keys: region after region.

use super::{RawClient, mismatch};
use crate::call::{Beginning, NextRegion, Retry};
use crate::routing::Failure;
use crate::{Error, Zone};
use pinion_capnp::txn::RegionLocator;
use pinion_capnp::{ClientError, Page, RawCall, RawReply, RawRequest, Refusal, Scan};
use pinion_runtime::compiled_once;
use pinion_security::Access;
use pinion_types::{ColumnFamily, Region};
use std::time::Duration;

/// Bytes of a page's keys and values after which no further region is asked, where the caller sets
/// no bound.
const PAGE_BYTES: usize = 1 << 20;
/// The same of the time that a page has taken: regions may be full of deleted keys.
const PAGE_TIME: Duration = Duration::from_secs(2);

impl RawClient {
    pub(crate) async fn scan_regions(
        &self,
        mut scan: Scan,
        with_ttls: bool,
    ) -> Result<Page, Error> {
        check_range(&scan.start, &scan.end)?;
        self.calls.check_permitted(Access::Read, &scan.start, &scan.end).await?;
        let mut retry = self.calls.retry();
        let (mut page, begun) = (Page::default(), pinion_runtime::now());
        let bytes_max = scan.bytes_max;
        while scan.limit > 0 {
            let make_try = async |retry: &Retry| self.scan_region(&scan, with_ttls, retry).await;
            let locator = || Some(locator_of(&scan));
            let got = match self.calls.next_region(page.pairs.size_bytes(), locator, &retry) {
                NextRegion::AsUsual => Some(retry.run(make_try).await?),
                NextRegion::Briefly(mut retry) => match retry.run(make_try).await {
                    Err(error @ Error::Failed(ClientError::NoRoom(_))) => return Err(error),
                    got => got.ok(),
                },
                NextRegion::Later => None,
            };
            let Some((region, got)) = got else {
                page.resume = Some(if scan.reverse { scan.end } else { scan.start });
                return Ok(page);
            };
            scan.limit -= got.pairs.len().min(scan.limit);
            page.pairs.append(got.pairs);
            let bytes = page.pairs.size_bytes();
            let is_full = bytes >= if bytes_max == 0 { PAGE_BYTES } else { bytes_max };
            scan.bytes_max = bytes_max.saturating_sub(bytes);
            // Within a region only a limit ends a scan before the end of what it was asked for.
            let is_limited = got.resume.is_some();
            let Some(next) = got.resume.or_else(|| next_border(&scan, &region)) else {
                page.resume = None;
                return Ok(page);
            };
            if is_limited || is_full || scan.limit == 0 || begun.elapsed() >= PAGE_TIME {
                page.resume = Some(next);
                return Ok(page);
            }
            match scan.reverse {
                true => scan.end = next,
                false => scan.start = next,
            }
        }
        Ok(page)
    }

    /// Scans the first region of the range, or the last when it goes backwards.
    #[compiled_once(?Send)]
    async fn scan_region(
        &self,
        scan: &Scan,
        with_ttls: bool,
        retry: &Retry,
    ) -> Result<(Region, Page), Failure> {
        let entry = match scan.reverse {
            true => self.router().locate_before(&stored_end(&scan.end)).await?,
            false => self.router().locate(&Zone::Raw.stored(&scan.start)).await?,
        };
        let part = Scan {
            start: clip_start(&scan.start, &entry.region),
            end: clip_end(&scan.end, &entry.region),
            ..scan.clone()
        };
        let mut request = RawRequest::new(RawCall::of_scan(part, with_ttls));
        let admitted =
            self.admit_raw(&entry, Beginning::Scan.into(), retry).await.map_err(Failure::Final)?;
        let reply = self.try_raw(&entry, &mut request, retry).await?;
        admitted.answer(retry.time());
        match reply {
            RawReply::Page(page) => Ok((entry.region.clone(), page)),
            other => Err(Failure::Final(mismatch(&other))),
        }
    }

    /// Removes every key of `[start, end)`, region by region; an empty end is no end.
    pub(crate) async fn delete_range(
        &self,
        family: ColumnFamily,
        start: &[u8],
        end: &[u8],
    ) -> Result<(), Error> {
        self.delete_range_counting(family, start, end, &mut 0).await
    }

    /// Removes every key with a prefix, as [`Self::delete_range`] does.
    pub(crate) async fn delete_prefix(
        &self,
        family: ColumnFamily,
        prefix: &[u8],
    ) -> Result<(), Error> {
        if prefix.is_empty() {
            let why = "the prefix to delete is empty; `delete_all` deletes all keys";
            return Err(Refusal::invalid(why).into());
        }
        // A prefix of only 0xff has no key after it.
        let last = prefix.iter().rposition(|&byte| byte != u8::MAX);
        let end = last.map(|last| [&prefix[..last], &[prefix[last] + 1]].concat());
        self.delete_range(family, prefix, &end.unwrap_or_default()).await
    }

    /// Removes the range's keys of its first region. Where the next one begins.
    #[compiled_once(?Send)]
    async fn delete_in_region(
        &self,
        range: &Scan,
        retry: &Retry,
    ) -> Result<Option<Vec<u8>>, Failure> {
        let entry = self.router().locate(&Zone::Raw.stored(&range.start)).await?;
        let call = RawCall::DeleteRange {
            family: range.family,
            start: range.start.clone(),
            end: clip_end(&range.end, &entry.region),
        };
        self.try_raw(&entry, &mut RawRequest::new(call), retry).await?;
        Ok(next_border(range, &entry.region))
    }

    /// Like [`Self::delete_range`], and counts the regions that are done before the last one.
    pub(crate) async fn delete_range_counting(
        &self,
        family: ColumnFamily,
        start: &[u8],
        end: &[u8],
        regions: &mut usize,
    ) -> Result<(), Error> {
        check_range(start, end)?;
        self.calls.check_permitted(Access::Write, start, end).await?;
        let mut range =
            Scan { family, start: start.to_vec(), end: end.to_vec(), ..Scan::default() };
        let mut retry = self.calls.retry();
        while let Some(next) = retry.run(async |it| self.delete_in_region(&range, it).await).await?
        {
            range.start = next;
            *regions += 1;
        }
        Ok(())
    }
}

fn check_range(start: &[u8], end: &[u8]) -> Result<(), Error> {
    match !end.is_empty() && start > end {
        true => Err(Refusal::invalid("the range's start is after its end").into()),
        false => Ok(()),
    }
}

/// Returns the locator of the region in which the scan begins.
fn locator_of(scan: &Scan) -> RegionLocator {
    if scan.reverse {
        RegionLocator::Before(stored_end(&scan.end))
    } else {
        RegionLocator::Of(Zone::Raw.stored(&scan.start))
    }
}

/// The stored form of a range's end.
fn stored_end(end: &[u8]) -> Vec<u8> {
    if end.is_empty() { Zone::Raw.end().to_vec() } else { Zone::Raw.stored(end) }
}

/// The range's start, or the region's when that is later.
fn clip_start(start: &[u8], region: &Region) -> Vec<u8> {
    start.max(Zone::Raw.caller_key(&region.start).unwrap_or_default()).to_vec()
}

/// The range's end, or the region's when that is earlier; an empty end is none.
fn clip_end(end: &[u8], region: &Region) -> Vec<u8> {
    match Zone::Raw.caller_key(&region.end) {
        Some(border) if end.is_empty() || border < end => border.to_vec(),
        _ => end.to_vec(),
    }
}

/// The region's border where the range goes on beyond it, in the direction of the scan.
fn next_border(scan: &Scan, region: &Region) -> Option<Vec<u8>> {
    match scan.reverse {
        true => {
            let border = Zone::Raw.caller_key(&region.start).filter(|border| !border.is_empty());
            border.filter(|border| *border > scan.start.as_slice()).map(<[u8]>::to_vec)
        }
        false => {
            let border = Zone::Raw.caller_key(&region.end);
            let goes_on = |border: &&[u8]| scan.end.is_empty() || *border < scan.end.as_slice();
            border.filter(goes_on).map(<[u8]>::to_vec)
        }
    }
}
