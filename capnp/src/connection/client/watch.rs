//! Calls of the interface `Watch` from this end.

use super::connection::{ReadKind, Target, read_capability};
use super::{Client, ClientError, answer, begin, capability};
use crate::calls::watch::{ReadPieces, Watch};
use crate::connection::methods::{PINION, PINION_WATCH};
use crate::interface::{MESSAGE_WORDS, Method};

impl Client {
    /// Makes a call of the interface `Watch`. Dropping the future cancels it.
    pub async fn ask_watch<C: Method<Watch>>(&self, call: &C) -> Result<C::Answer, ClientError> {
        let watch = match self.watch.get() {
            Some(watch) => watch,
            None => {
                let target =
                    Target { interface: PINION, method: PINION_WATCH, read: read_capability };
                let pending = self.handle.0.call(self.pinion, target, MESSAGE_WORDS, |_| {})?;
                capability(self.wait(pending).await?)?
            }
        };
        self.watch.set(Some(watch));
        let send = || begin(&self.handle.0, watch, call);
        let pending = if C::NUMBER == <ReadPieces as Method<Watch>>::NUMBER {
            self.handle.0.read(ReadKind::Repeatable, send)?
        } else {
            send()?
        };
        answer(self.wait(pending).await?)
    }
}
