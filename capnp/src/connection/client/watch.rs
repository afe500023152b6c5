//! Calls of the interface `Watch` from this end.

use super::connection::ReadKind;
use super::{Client, ClientError, answer, begin};
use crate::calls::watch::{ReadPieces, Watch};
use crate::connection::methods::PINION_WATCH;
use crate::interface::Method;

impl Client {
    /// Makes a call of the interface `Watch`. Dropping the future cancels it.
    pub async fn ask_watch<C: Method<Watch>>(&self, call: &C) -> Result<C::Answer, ClientError> {
        let watch = self.interface(&self.watch, PINION_WATCH).await?;
        let is_read = C::NUMBER == <ReadPieces as Method<Watch>>::NUMBER;
        let send = || begin(&self.handle.0, watch, call);
        answer(self.wait(self.handle.0.read(is_read.then_some(ReadKind::Repeatable), send)?).await?)
    }
}
