//! The calls about a store's background work.

use super::schema;
use crate::Refusal;
use crate::convert::access::{read_time, time_ms};
use crate::convert::refusal::{read_error, write_error};
use crate::convert::{
    DecodeError, check_length, list_length, read_shortages, shortages_length, text, write_shortages,
};
use crate::interface::{Answer, Call};
use crate::limits::RequestLimits;
use pinion_types::RegionId;
use schema::admin::{maintenance_params, scrub_params};
use schema::maintenance_answer;
use std::time::Duration;

/// Asks for the state of the store's background work.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AskMaintenance;

/// Lets the store begin a pass of its scrub.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StartScrub;

/// The state of a store's background work.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct MaintenanceState {
    /// The check of its tables.
    pub scrub: ScrubState,
    /// Why writers were slowed in the last seconds, in words for people. Empty if they were not.
    pub writers_slowed: Vec<String>,
    /// What its cores run on: `io_uring` or `portable`.
    #[doc(hidden)]
    pub io_backend: Option<String>,
    /// The last loss of files that each core has noticed since the start, in words for people.
    #[doc(hidden)]
    pub files_lost: Vec<String>,
    /// The files in its folder `set-aside`, which a start could not explain.
    #[doc(hidden)]
    pub set_aside_files: u64,
    /// The sum of their lengths.
    #[doc(hidden)]
    pub set_aside_bytes: u64,
    /// The formats that the cluster has adopted, with commas in between.
    #[doc(hidden)]
    pub formats: Option<String>,
    /// The regions that it leads and fails to split, the largest first.
    #[doc(hidden)]
    pub oversized_regions: Vec<OversizedRegion>,
}

/// A region that stays far above the size at which regions are split.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OversizedRegion {
    /// The region.
    pub region: RegionId,
    /// Bytes of its data, roughly.
    pub size_bytes: u64,
    /// Its keys, roughly.
    pub keys: u64,
    /// Why it is not split, in words for people.
    pub why: String,
}

/// Oversized regions of one answer at most.
const OVERSIZED_MAX: usize = 64;

/// The state of the scrub, which checks all tables of a store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ScrubState {
    /// False if the setting `scrub.rate` is 0.
    pub is_on: bool,
    /// Whether a pass is under way, or was asked for.
    pub is_running: bool,
    /// Bytes that this pass has read so far.
    pub read_bytes: u64,
    /// When a pass last ended, since the Unix epoch.
    pub last_ended: Option<Duration>,
    /// The damaged tables that it found. They may have been repaired since.
    pub damaged_tables: u64,
}

impl Call for AskMaintenance {
    type Params = maintenance_params::Owned;
    type Answer = MaintenanceState;

    fn write(&self, _: maintenance_params::Builder<'_>) {}

    fn read(_: maintenance_params::Reader<'_>, _: &RequestLimits) -> Result<Self, DecodeError> {
        Ok(Self)
    }
}

impl Call for StartScrub {
    type Params = scrub_params::Owned;
    type Answer = ();

    fn write(&self, _: scrub_params::Builder<'_>) {}

    fn read(_: scrub_params::Reader<'_>, _: &RequestLimits) -> Result<Self, DecodeError> {
        Ok(Self)
    }
}

impl Answer for MaintenanceState {
    type Results = maintenance_answer::Owned;

    fn write(&self, results: maintenance_answer::Builder<'_>) {
        let (mut state, slowed) = (results.init_state(), &self.writers_slowed);
        state.set_scrub_is_on(self.scrub.is_on);
        state.set_scrub_is_running(self.scrub.is_running);
        state.set_scrub_read_bytes(self.scrub.read_bytes);
        state.set_scrub_last_ended_ms(time_ms(self.scrub.last_ended));
        state.set_scrub_damaged_tables(self.scrub.damaged_tables);
        state.set_set_aside_files(self.set_aside_files);
        state.set_set_aside_bytes(self.set_aside_bytes);
        if let Some(backend) = &self.io_backend {
            state.set_io_backend(backend.as_str());
        }
        if let Some(formats) = &self.formats {
            state.set_formats(formats.as_str());
        }
        let count = list_length(self.oversized_regions.len().min(OVERSIZED_MAX));
        let mut regions = state.reborrow().init_oversized_regions(count);
        for (index, oversized) in (0..count).zip(&self.oversized_regions) {
            let mut item = regions.reborrow().get(index);
            item.set_region_id(oversized.region.0);
            item.set_approximate_size_bytes(oversized.size_bytes);
            item.set_approximate_keys(oversized.keys);
            item.set_why(oversized.why.as_str());
        }
        let lost = &self.files_lost;
        write_shortages(state.reborrow().init_files_lost(shortages_length(lost)), lost);
        write_shortages(state.init_writers_slowed(shortages_length(slowed)), slowed);
    }

    fn write_refusal(refusal: &Refusal, results: maintenance_answer::Builder<'_>) -> bool {
        write_error(results.init_error(), refusal);
        true
    }

    fn read(results: maintenance_answer::Reader<'_>) -> Result<Result<Self, Refusal>, DecodeError> {
        let state = match results.which()? {
            maintenance_answer::State(state) => state,
            maintenance_answer::Error(error) => return Ok(Err(read_error(error?)?)),
        };
        let scrub = ScrubState {
            is_on: state.get_scrub_is_on(),
            is_running: state.get_scrub_is_running(),
            read_bytes: state.get_scrub_read_bytes(),
            last_ended: read_time(state.get_scrub_last_ended_ms()),
            damaged_tables: state.get_scrub_damaged_tables(),
        };
        let writers_slowed = read_shortages(state.get_writers_slowed()?)?;
        let io_backend = Some(text(state.get_io_backend()?)).filter(|name| !name.is_empty());
        let files_lost = read_shortages(state.get_files_lost()?)?;
        let set_aside_files = state.get_set_aside_files();
        let set_aside_bytes = state.get_set_aside_bytes();
        let formats = state.has_formats().then_some(text(state.get_formats()?));
        let oversized = state.get_oversized_regions()?;
        check_length(
            "the number of oversized regions",
            oversized.len(),
            list_length(OVERSIZED_MAX),
        )?;
        let oversized_regions = oversized.iter().map(read_oversized).collect::<Result<_, _>>()?;
        Ok(Ok(Self {
            scrub,
            writers_slowed,
            io_backend,
            files_lost,
            set_aside_files,
            set_aside_bytes,
            formats,
            oversized_regions,
        }))
    }
}

fn read_oversized(
    reader: schema::oversized_region::Reader<'_>,
) -> Result<OversizedRegion, DecodeError> {
    Ok(OversizedRegion {
        region: RegionId(reader.get_region_id()),
        size_bytes: reader.get_approximate_size_bytes(),
        keys: reader.get_approximate_keys(),
        why: text(reader.get_why()?),
    })
}
