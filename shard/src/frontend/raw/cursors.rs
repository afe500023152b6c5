//! The calls that open and read cursors over raw keys. The cursors are in `reads::raw_cursors`.

use crate::core::mailbox::NoAnswer;
use crate::core::{Core, RETRY_AFTER, checks};
use crate::frontend::raw::RawCalls;
use crate::reads::raw_cursors::PageLimits;
use pinion_capnp::admin::{
    OpenRawCursor, OpenedRawCursor, RawCursorId, RawCursorPage, ReadRawCursor,
};
use pinion_capnp_server::CallContext;
use pinion_types::key::Zone;
use pinion_types::{Refusal, RegionId};

/// Bytes of a page's keys and values at most, unless its only pair has more.
const PAGE_BYTES_MAX: usize = 1 << 20;
/// Entries that one page looks at at most.
const PAGE_ENTRIES_MAX: u64 = 32 << 10;

/// Opens a cursor on the core that has the region of the range's start.
pub(crate) async fn open(raw: &RawCalls, call: OpenRawCursor) -> Result<OpenedRawCursor, Refusal> {
    let start = Zone::Raw.stored(&call.start);
    let route = raw.core.router().find(&start).map(|route| (route.core, route.region.id));
    let (core, region) = route.ok_or(Refusal::NoRegionForKey)?;
    let open = async move |raw: RawCalls| open_here(&raw, region, start, call.end).await;
    raw.core.call(core, open).await.map_err(NoAnswer::for_read)?
}

async fn open_here(
    raw: &RawCalls,
    region: RegionId,
    start: Vec<u8>,
    mut end: Vec<u8>,
) -> Result<OpenedRawCursor, Refusal> {
    let busy = || Refusal::ServerBusy { retry_after: RETRY_AFTER };
    let _admitted = raw.calls.admit(start.len() + end.len())?;
    let peer = raw.core.peer(region).ok_or(Refusal::RegionNotFound(region))?;
    raw.core.check_failure()?;
    checks::context(&peer, raw.core.store(), None)?;
    if !peer.serves() {
        return Err(busy());
    }
    raw.reads.wait_until_readable(&peer).await?;
    // The peer may have stopped serving while the call waited.
    if !peer.serves() || peer.is_unsure_of_time() {
        return Err(busy());
    }
    checks::key_in_region(&peer.region(), &start)?;
    if let Some(border) = Zone::Raw.caller_key(&peer.region().end)
        && (end.is_empty() || border < end.as_slice())
    {
        end = border.to_vec();
    }
    let stored_end = if end.is_empty() { Zone::Raw.end().to_vec() } else { Zone::Raw.stored(&end) };
    let number = raw.reads.cursors().open(&peer, start..stored_end).ok_or_else(busy)?;
    Ok(OpenedRawCursor::new(RawCursorId::new(raw.core.id(), number), end))
}

/// Reads a cursor's next page, when the connection has budget for it.
pub(crate) async fn read(
    core: &Core,
    call: ReadRawCursor,
    call_context: &CallContext,
) -> Result<RawCursorPage, Refusal> {
    if usize::from(call.cursor.core.0) >= core.cores() {
        return Err(Refusal::StaleCommand);
    }
    let bytes = match call.bytes_max as usize {
        0 => PAGE_BYTES_MAX,
        bytes => bytes.min(PAGE_BYTES_MAX),
    };
    let _taken = call_context.budget().take(bytes).await;
    let read = async move |raw: RawCalls| {
        let _admitted = raw.calls.admit(0)?;
        let limits = PageLimits { bytes, entries: PAGE_ENTRIES_MAX };
        let page = raw.reads.cursors().read(call.cursor.number, call.page, limits).await;
        page.ok_or(Refusal::StaleCommand)?.map_err(|error| error.refusal())
    };
    core.call(call.cursor.core, read).await.map_err(NoAnswer::for_read)?
}
