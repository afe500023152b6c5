//! Keeps data in a new format away from stores that could misread it.
//!
//! The [coordinator](crate::coordinator) adopts formats for good. A store that
//! hears of that takes three steps:
//!
//! 1. It records the formats durably. Earlier releases then refuse its directory.
//! 2. All its cores require them: a link's connection is used only after the store at its other end
//!    has taken these steps too. Older connections end.
//! 3. It writes the formats, and tells other stores that it has them.
//!
//! Entries and snapshots travel only over links. So a store that was away or has just joined
//! records the formats before it gets any data, and a store that was downgraded gets nothing.

use crate::core::Shard;
use crate::core::formats::FormatState;
use crate::core::mailbox::NoAnswer;
use crate::error::ShardError;
use crate::options::FormatChoice;
use crate::records::formats::FormatSet;
use pinion_capnp::link::KNOWN_FORMATS;
use pinion_types::{CoreId, Refusal};

const _: () = assert!(FormatSet::KNOWN.0 == KNOWN_FORMATS);

/// The formats of a store, as one of its cores sees them.
#[derive(Clone, Copy)]
pub(crate) struct StoreFormats<'a>(pub(crate) &'a Shard);

impl<'a> StoreFormats<'a> {
    /// Takes the settings, and the formats that the start has found.
    pub(crate) fn start(self, choice: FormatChoice, recorded: FormatSet) {
        self.state().choice.set(choice);
        self.allow(recorded);
    }

    /// Adopts the engine's accepted formats at a cluster's first start, when there is no link yet.
    pub(crate) async fn found(self) -> Result<(), ShardError> {
        let formats = (self.accepted() & FormatSet::ALL) | FormatSet::NEW_CLUSTER;
        if !formats.is_empty() {
            self.0.engine().write_structure(&formats.to_record()).await?;
            self.allow_on_all_cores(formats);
        }
        Ok(())
    }

    /// The formats that the store lets its cluster adopt.
    pub(crate) fn accepted(self) -> FormatSet {
        // No setting turns limits off: only an administrator's command brings them.
        let limits =
            if self.state().are_unknown.get() { FormatSet::NONE } else { FormatSet::LIMITS };
        self.state().choice.get().accepted | limits
    }

    /// The formats that the store may hold.
    pub(crate) fn adopted(self) -> FormatSet {
        self.state().adopted.get()
    }

    /// Takes the three steps for formats that the cluster has adopted.
    pub(crate) async fn record(self, formats: FormatSet) -> Result<(), Refusal> {
        if formats.is_empty() || self.adopted().contains(formats) {
            return Ok(());
        }
        if !FormatSet::KNOWN.contains(formats) || self.state().are_unknown.get() {
            return Err(Refusal::invalid("this store does not know the cluster's formats"));
        }
        let record = async move |shard: Shard| StoreFormats(&shard).record_here(formats).await;
        self.0.call(CoreId(0), record).await.map_err(NoAnswer::for_read)?
    }

    fn state(self) -> &'a FormatState {
        &self.0.0.formats
    }

    async fn record_here(self, formats: FormatSet) -> Result<(), Refusal> {
        let _alone = self.state().recording.lock().await;
        if self.adopted().contains(formats) {
            return Ok(());
        }
        if !self.0.0.transport.required_formats().contains(formats) {
            let written = self.0.engine().write_structure(&formats.to_record()).await;
            written.map_err(|error| ShardError::from(error).refusal())?;
        }
        for core in self.0.all_cores() {
            let require = async move |shard: Shard| shard.0.transport.require_formats(formats);
            self.0.call(core, require).await.map_err(NoAnswer::for_read)?;
        }
        self.allow_on_all_cores(formats);
        Ok(())
    }

    fn allow_on_all_cores(self, formats: FormatSet) {
        self.allow(formats);
        self.0.tell_others(move |shard| StoreFormats(shard).allow(formats));
    }

    fn allow(self, formats: FormatSet) {
        let (state, adopted) = (self.state(), self.adopted() | formats);
        let transport = &self.0.0.transport;
        transport.require_formats(adopted - transport.required_formats());
        state.adopted.set(adopted);
        for format in (adopted & state.choice.get().written(adopted)).formats() {
            self.0.engine().formats().allow(format);
        }
        let Some(release) = adopted.refused_by().filter(|_| self.0.core() == CoreId(0)) else {
            return;
        };
        log::info!(
            "the cluster uses the formats {adopted}, and cannot go back to release {release}"
        );
        let unwanted = adopted - self.accepted();
        if !unwanted.is_empty() {
            log::warn!(
                "the settings turn {unwanted} off, but the cluster has adopted that already: this \
                 store may still hold such data, and cannot go back to release 0.2.0"
            );
        }
    }
}
