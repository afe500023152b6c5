//! Decides when a cluster adopts a stored format: a writer needs it, and all stores accept it. The
//! same leader lets stores join, so either an older store is on the list and prevents the adoption,
//! or it is refused.

use crate::coordinator::{Coordinator, RETRY_AFTER, SystemRegion, monotonic};
use crate::records::formats::FormatSet;
use crate::records::metadata;
use crate::transport::too_old;
use bytes::Bytes;
use futures_util::lock::{Mutex, MutexGuard};
use pinion_types::Refusal;
use std::cell::Cell;
use std::time::Duration;

/// The value of the founding key. With a lower one, stores of 0.5.0 do not use zstd by default.
const FOUNDED_WITH_ZSTD: u8 = 2;
/// For how long [`Coordinator::adopt_if_known`] goes by the stores' last reports after a refusal.
const REFUSAL_MAX: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct Adoption {
    /// Held while formats are adopted, or an older store joins.
    deciding: Mutex<()>,
    /// When a store has last prevented [`Coordinator::adopt_if_known`].
    refused_at: Cell<Option<Duration>>,
}

impl<R: SystemRegion> Coordinator<R> {
    /// Adopts formats, or names the store that prevents it. Returns all formats of the cluster.
    /// This store then sends data only to stores that have recorded them.
    pub(crate) async fn adopt_formats(&self, wanted: FormatSet) -> Result<FormatSet, Refusal> {
        let _alone = self.formats.deciding.lock().await;
        let (record, before) = self.read_formats().await?;
        let adopted = before | wanted;
        if adopted != before {
            self.check_accepted(wanted - before).await?;
            if !self.region.swap(metadata::formats_key(), record, Some(adopted.encode())).await? {
                return Err(Refusal::ServerBusy { retry_after: RETRY_AFTER });
            }
        }
        self.region.record_formats(adopted).await.map(|()| adopted)
    }

    /// Adopts a format that the caller can do without. Returns `false` if a store prevents that.
    /// Callers ask often meanwhile, so most calls do not wait for a store that is down.
    pub(super) async fn adopt_if_known(&self, format: FormatSet) -> Result<bool, Refusal> {
        let refused_at = &self.formats.refused_at;
        if refused_at.get().is_some_and(|at| monotonic() < at + REFUSAL_MAX)
            && !self.transport().have_all_reported(format)
        {
            return self.has_adopted(format).await;
        }
        match self.adopt_formats(format).await {
            Ok(_) => Ok(true),
            Err(Refusal::InvalidArgument(_)) => {
                refused_at.set(Some(monotonic()));
                Ok(false)
            }
            Err(refusal) => Err(refusal),
        }
    }

    pub(super) async fn has_adopted(&self, format: FormatSet) -> Result<bool, Refusal> {
        Ok(self.read_formats().await?.1.contains(format))
    }

    /// Refuses a new store that is too old. No format that it lacks is adopted until the result is
    /// dropped.
    pub(crate) async fn admit(
        &self,
        known: FormatSet,
    ) -> Result<Option<MutexGuard<'_, ()>>, Refusal> {
        if known.contains(FormatSet::KNOWN) {
            return Ok(None);
        }
        let alone = self.formats.deciding.lock().await;
        let lacking = (FormatSet::OLDEST_PEER | self.read_formats().await?.1) - known;
        if lacking == FormatSet::NONE {
            return Ok(Some(alone));
        }
        Err(Refusal::invalid(too_old("the new store", lacking)))
    }

    /// The record in the system region, and all formats of the cluster. The record may lack those
    /// that every store has from its start.
    async fn read_formats(&self) -> Result<(Option<Bytes>, FormatSet), Refusal> {
        let record = self.region.read(&metadata::formats_key()).await?;
        let recorded = record.as_deref().map_or(Ok(FormatSet::NONE), FormatSet::decode);
        let recorded = recorded.map_err(|error| Refusal::Internal(error.to_string()))?;
        Ok((record, recorded | FormatSet::AT_START | self.transport().required_formats()))
    }

    async fn check_accepted(&self, formats: FormatSet) -> Result<(), Refusal> {
        self.refresh_stores().await?;
        let mut stores = self.transport().accepted_formats().await;
        stores.push((self.store(), FormatSet::KNOWN));
        let Some((store, _)) = stores.iter().find(|it| !it.1.contains(formats)) else {
            return Ok(());
        };
        let store = self.transport().with_version(*store);
        Err(Refusal::invalid(format!(
            "all stores must know the format \"{formats}\", but {store} does not answer or is too \
             old: start or upgrade it first"
        )))
    }

    /// Records that the cluster has known splits by load and zstd from its first start on.
    pub(super) async fn note_founding(&self) -> Result<(), Refusal> {
        let value = Bytes::from_static(&[FOUNDED_WITH_ZSTD]);
        self.region.swap(metadata::founding_key(), None, Some(value)).await.map(drop)
    }
}
