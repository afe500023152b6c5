//! Calls at the leader of a key's region, with all their tries. The leader of the system region
//! has the timestamp oracle, the scheduler and the lease keeper.

use super::{Calls, Retry};
use crate::{Error, Zone};
use pinion_capnp::interface::Method;
use pinion_capnp::txn::TxnKv;
use pinion_capnp::{Client as Connection, ClientError, RegionInfo};
use std::cell::Cell;

impl Calls {
    /// Makes a call that may be repeated at the leader of a stored key's region.
    pub(crate) async fn at_leader_of<T>(
        &self,
        stored: &[u8],
        call: impl AsyncFn(&Connection) -> Result<T, ClientError>,
    ) -> Result<T, Error> {
        let make_try = async |retry: &Retry| {
            self.at_leader(&self.router().locate(stored).await?, false, retry, &call).await
        };
        self.retry().run(make_try).await
    }

    /// The same at the leader of the system region.
    pub(crate) async fn at_system_region<T>(
        &self,
        call: impl AsyncFn(&Connection) -> Result<T, ClientError>,
    ) -> Result<T, Error> {
        self.at_leader_of(&[Zone::System.prefix()], call).await
    }

    /// Like [`Self::at_system_region`], for a call that changes something if `is_change`. It may be
    /// repeated. If it fails, an earlier try may be done, and may even be why the last is refused.
    pub(crate) async fn change_at_system_region<T>(
        &self,
        is_change: bool,
        call: impl AsyncFn(&Connection) -> Result<T, ClientError>,
    ) -> Result<T, Error> {
        let doubt = Cell::new(None);
        let noting = async |connection: &Connection| {
            // This stays if the try is given up.
            let earlier = doubt.replace(Some(ClientError::TimedOut(self.timeout())));
            let answer = call(connection).await;
            doubt.set(answer.as_ref().err().filter(|why| why.may_be_done()).cloned().or(earlier));
            answer
        };
        self.at_system_region(noting).await.map_err(|error| match (error, doubt.take()) {
            (_, Some(why)) if is_change => Error::Undetermined(why),
            (error, _) => error,
        })
    }

    /// Makes a call of `TxnKv` at the leader of the system region.
    pub(crate) async fn ask_scheduler<C: Method<TxnKv>>(
        &self,
        call: &C,
    ) -> Result<C::Answer, Error> {
        let ask = async |connection: &Connection| connection.ask_txn(call).await;
        let make_try = async |retry: &Retry| {
            let entry = self.router().locate(&[Zone::System.prefix()]).await?;
            self.at_leader(&entry, false, retry, ask).await
        };
        // A leader answers at once, so the next store gets no more time than this one.
        self.retry()
            .run(async |retry| make_try(retry).await.inspect_err(|_| retry.answered()))
            .await
    }

    /// Every region of the cluster, in order of the keys: as its leader has it, else as the member
    /// does that knows most.
    pub(crate) async fn regions(&self) -> Result<Vec<RegionInfo>, Error> {
        self.router().learn_stores().await;
        self.retry().run(async |_| self.router().look_up_all().await).await
    }
}
