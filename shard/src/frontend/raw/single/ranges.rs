//! Scans and range deletions that cross the regions of a lone store, and scans with a limit on
//! their answer.

use super::execute::stored_end;
use super::in_region;
use crate::core::Core;
use crate::frontend::calls::routing::{ROUTE_ATTEMPTS_MAX, ROUTE_WAIT};
use crate::frontend::raw::RawCalls;
use crate::reads::disk_reads::Answer;
use pinion_capnp::{Page, RawAnswer, RawCall, RawReply, RawRequest, Scan};
use pinion_capnp_server::CallContext;
use pinion_runtime::{now, sleep};
use pinion_types::key::Zone;
use pinion_types::{ColumnFamily, Refusal};
use std::time::Duration;

/// How long a scan without a context goes on to further regions, before it returns what it has.
const PAGE_TIME: Duration = Duration::from_secs(2);

/// Scans one region, and reads no further than the limit on the answer. If the page would go on,
/// the refusal names the page's bound.
pub(super) async fn scan_within_limit(
    raw: &RawCalls,
    mut request: RawRequest,
    call_context: &CallContext,
) -> RawAnswer {
    let (RawCall::Scan(scan) | RawCall::ScanWithTtls(scan)) = &mut request.call else {
        unreachable!("the call is a scan")
    };
    let Scan { limit: pairs_max, bytes_max, .. } = *scan;
    scan.bytes_max = bytes_max.min(call_context.answer_limit().unwrap_or(usize::MAX));
    let reply = in_region(raw, &request, call_context, Answer::Sent).await?;
    if matches!(&reply, RawReply::Page(it) if it.resume.is_some() && it.pairs.len() < pairs_max) {
        call_context.check_answer(bytes_max)?;
    }
    Ok(reply)
}

/// Scans one region after the other until a limit or the end of the range is reached.
pub(super) async fn scan(
    raw: &RawCalls,
    request: RawRequest,
    call_context: &CallContext,
) -> RawAnswer {
    let RawRequest { call, deadline, .. } = request;
    let with_ttls = call.wants_ttls();
    let (RawCall::Scan(mut scan) | RawCall::ScanWithTtls(mut scan)) = call else {
        unreachable!("the call is a scan")
    };
    let mut page = Page::default();
    let mut attempts = 0;
    let begun = now();
    scan.bytes_max = scan.bytes_max.min(raw.core.live().scan_bytes_max());
    while scan.limit > 0 {
        if deadline.is_some_and(|deadline| now() >= deadline) {
            return Err(Refusal::TimedOut);
        }
        let border = region_border(&raw.core, &scan)?;
        let mut part = scan.clone();
        if scan.reverse {
            part.start = part.start.max(border.clone());
        } else if !ends_at(&scan, &border) {
            part.end.clone_from(&border);
        }
        let request =
            RawRequest { context: None, deadline, call: RawCall::of_scan(part, with_ttls) };
        let got = match in_region(raw, &request, call_context, Answer::Sent).await {
            Ok(RawReply::Page(got)) => got,
            Ok(_) => {
                return Err(Refusal::Internal("a scan was answered with something else".into()));
            }
            Err(refusal) => {
                wait_after_split(refusal, &mut attempts).await?;
                continue;
            }
        };
        scan.limit -= got.pairs.len().min(scan.limit);
        scan.bytes_max = scan.bytes_max.saturating_sub(got.pairs.size_bytes());
        page.pairs.append(got.pairs);
        if got.resume.is_none() && ends_at(&scan, &border) {
            break;
        }
        // The region had more, or it was split since its border was looked up.
        let is_limited = got.resume.is_some();
        let next = got.resume.unwrap_or(border);
        if is_limited || begun.elapsed() >= PAGE_TIME || scan.limit == 0 || scan.bytes_max == 0 {
            page.resume = Some(next);
            break;
        }
        if scan.reverse { scan.end = next } else { scan.start = next }
    }
    Ok(RawReply::Page(page))
}

/// Deletes a range in one region after the other.
pub(super) async fn delete(
    raw: &RawCalls,
    family: ColumnFamily,
    start: Vec<u8>,
    end: Vec<u8>,
    call_context: &CallContext,
) -> RawAnswer {
    let mut rest = Scan { family, start, end, ..Scan::default() };
    let mut attempts = 0;
    loop {
        let border = region_border(&raw.core, &rest)?;
        let is_last = ends_at(&rest, &border);
        let end = if is_last { rest.end.clone() } else { border.clone() };
        let call = RawCall::DeleteRange { family, start: rest.start.clone(), end };
        match in_region(raw, &RawRequest::new(call), call_context, Answer::Sent).await {
            Ok(_) if is_last => return Ok(RawReply::Done),
            Ok(_) => rest.start = border,
            Err(refusal) => wait_after_split(refusal, &mut attempts).await?,
        }
    }
}

/// Pauses if a split has moved the border that a part was cut at. Returns any other refusal.
async fn wait_after_split(refusal: Refusal, attempts: &mut usize) -> Result<(), Refusal> {
    if !matches!(refusal, Refusal::KeyNotInRegion { .. }) || *attempts == ROUTE_ATTEMPTS_MAX {
        return Err(refusal);
    }
    *attempts += 1;
    sleep(ROUTE_WAIT).await;
    Ok(())
}

/// The caller's key at the border of the region that contains the scan's next key: the end of the
/// region, or its start in a reverse scan. It is empty at the border of the zone.
fn region_border(core: &Core, scan: &Scan) -> Result<Vec<u8>, Refusal> {
    let router = core.router();
    let border = if scan.reverse {
        router.find_before(&stored_end(&scan.end)).map(|route| &route.region.start)
    } else {
        router.find(&Zone::Raw.stored(&scan.start)).map(|route| &route.region.end)
    };
    let border = border.ok_or(Refusal::NoRegionForKey)?;
    Ok(Zone::Raw.caller_key(border).unwrap_or_default().to_vec())
}

/// Whether a scan's range ends in the region that ends at `border`. An empty border is the end of
/// the zone.
fn ends_at(scan: &Scan, border: &[u8]) -> bool {
    if scan.reverse {
        return border <= scan.start.as_slice();
    }
    border.is_empty() || (!scan.end.is_empty() && scan.end.as_slice() <= border)
}
