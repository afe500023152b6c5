//! Reading the raw keys of one region as they were at one moment.

use super::RawClient;
use crate::call::Calls;
use crate::routing::{Failure, Pause};
use crate::{Error, Zone};
use pinion_capnp::admin::{OpenRawCursor, OpenedRawCursor, RawCursorPage, ReadRawCursor};
use pinion_capnp::{Client as Connection, ClientError, Refusal};
use pinion_runtime::now;

/// The raw keys of a range within one region, in all families, as they were when the cursor was
/// opened. The store closes a cursor that is not read for a minute.
pub struct RawCursor {
    calls: Calls,
    connection: Connection,
    opened: OpenedRawCursor,
    /// The number of the next page; `None` after the last one.
    page: Option<u64>,
}

impl RawClient {
    /// Opens a cursor over `[start, end)`, as far as the region of `start` reaches.
    pub(crate) async fn raw_cursor(&self, start: &[u8], end: &[u8]) -> Result<RawCursor, Error> {
        let (call, stored) = (OpenRawCursor::new(start, end), Zone::Raw.stored(start));
        let open = async |connection: &Connection| {
            let opened = connection.ask(&call).await?;
            Ok((connection.clone(), opened))
        };
        let (connection, opened) = self.calls.at_leader_of(&stored, open).await?;
        Ok(RawCursor { calls: self.calls.clone(), connection, opened, page: Some(0) })
    }
}

impl RawCursor {
    /// The first key after those of the cursor. Empty for no end.
    pub fn end(&self) -> &[u8] {
        &self.opened.end
    }

    /// The next page, which may be empty; `None` after the last one. It has `bytes_max` bytes of
    /// keys and values at most, or one pair.
    ///
    /// # Errors
    /// The cursor is lost after any error; a new one shows a later moment. The error is
    /// [`Refusal::StaleCommand`] if the region has changed its range, its core or its leader.
    pub async fn next_page(&mut self, bytes_max: u32) -> Result<Option<RawCursorPage>, Error> {
        let Some(number) = self.page else { return Ok(None) };
        let call = ReadRawCursor::new(self.opened.cursor, number, bytes_max);
        let mut retry = self.calls.retry();
        loop {
            let (timer, begun) = (self.calls.router().timer(), now());
            let answer = timer.until(retry.deadline, self.connection.ask(&call)).await;
            match answer.unwrap_or_else(|| Err(ClientError::TimedOut(begun.elapsed()))) {
                Ok(page) => {
                    self.page = (!page.is_last).then_some(number + 1);
                    return Ok(Some(page));
                }
                Err(busy @ ClientError::Refused(Refusal::ServerBusy { .. })) => {
                    retry.after(Failure::Again(busy, Pause::Growing)).await?;
                }
                Err(ClientError::Refused(refusal)) => return Err(refusal.into()),
                Err(error) => return Err(Error::Failed(error)),
            }
        }
    }
}
