//! The open tables of a core, and the task that divides memory among their filters and indexes.
//!
//! A table that opens takes what is free. When tables have come or gone, a task makes a
//! [plan](plan::plan) for all of them, and loads those again whose shape changes. No lookup waits
//! for it, and it does not run while every table has all that it can use.

mod plan;

pub(super) use self::plan::{IndexForm, Residency, Sizes};

use self::plan::{Claim, MemoryBudget};
use super::open::OpeningFile;
use super::{Inner, Table};
use crate::cache::BlockCache;
use crate::table::footer::Properties;
use crate::table::frame::Salt;
use pinion_runtime::{TaskQueue, sleep, spawn_in};
use pinion_types::cold_sort::ColdSort as _;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};
use std::time::Duration;

/// Sixteenths of the cache up to which indexes are decoded, which a plan gives out, and which new
/// tables may fill until the next plan. The rest is always for blocks and rows.
const DECODED_SHARE: usize = 4;
const PLANNED_SHARE: usize = 12;
const OPENING_SHARE: usize = 13;
/// Bytes that a core loads before it serves. Too small: the first gets read more. Too large: a
/// start takes longer.
const START_BYTES_MAX: usize = 128 << 20;
/// The pause before each plan. Changes within it share the plan.
const PAUSE: Duration = Duration::from_millis(250);

/// The tables that use a cache.
#[derive(Default)]
pub(crate) struct OpenTables {
    /// By salt and number in the cache.
    all: RefCell<BTreeMap<(u32, u64), Weak<Inner>>>,
    /// Whether a table may have less than it can use, or all together too much.
    is_tight: Cell<bool>,
    is_outdated: Cell<bool>,
    is_running: Cell<bool>,
    is_starting: Cell<bool>,
    /// The missing bytes that the log has last named.
    logged_bytes: Cell<usize>,
}

impl OpenTables {
    /// The open table with this content. The regions of a split have links to the same files.
    pub(super) fn find(&self, salt: Salt, properties: &Properties) -> Option<Rc<Inner>> {
        let all = self.all.borrow();
        let salted = all.range((salt.0, 0)..=(salt.0, u64::MAX));
        salted.filter_map(|(_, table)| table.upgrade()).find(|it| it.properties == *properties)
    }

    pub(super) fn add(&self, table: &Rc<Inner>) {
        self.all.borrow_mut().insert((table.salt.0, table.cache_id), Rc::downgrade(table));
        self.is_tight.update(|is_tight| is_tight || !table.resident.borrow().shape.is_decoded());
        self.outdate();
    }

    pub(super) fn remove(&self, table: &Inner) {
        self.all.borrow_mut().remove(&(table.salt.0, table.cache_id));
        self.outdate();
    }

    /// Asks for a new plan, which the next opening or cold read starts.
    pub(super) fn outdate(&self) {
        self.is_outdated.set(self.is_tight.get());
    }

    /// The same after the budget has changed.
    pub(crate) fn note_budget(&self) {
        self.is_tight.set(true);
        self.outdate();
    }

    /// Bytes of filters and packed indexes that are not in memory.
    pub(crate) fn missing_bytes(&self) -> usize {
        let missing = |Claim { sizes, present, .. }| match present.is_decoded() {
            true => 0,
            false => sizes.bytes(Residency::PACKED) - sizes.bytes(present),
        };
        self.list().iter().map(|table| missing(table.claim())).sum()
    }

    /// How many descriptors the tables have.
    pub(crate) fn files(&self) -> usize {
        self.list().iter().map(|table| table.links().len()).sum()
    }

    fn list(&self) -> Vec<Rc<Inner>> {
        self.all.borrow().values().filter_map(Weak::upgrade).collect()
    }
}

impl BlockCache {
    /// While a core starts, its tables load only so much. The rest follows in the background.
    pub(crate) fn set_starting(self: &Rc<Self>, is_starting: bool) {
        self.tables().is_starting.set(is_starting);
        start_if_due(self);
    }
}

/// The shape of a table that opens now.
pub(super) fn opening_shape(cache: &BlockCache, sizes: Sizes) -> Residency {
    let bytes_max = if cache.tables().is_starting.get() { START_BYTES_MAX } else { usize::MAX };
    let stats = cache.stats();
    let free = |share: usize| {
        bytes_max.min(stats.budget_bytes / 16 * share).saturating_sub(stats.reserved_bytes)
    };
    sizes.shape_within(MemoryBudget { all: free(OPENING_SHARE), decoded: free(DECODED_SHARE) })
}

/// Starts the task, if the plan is outdated.
pub(super) fn start_if_due(cache: &Rc<BlockCache>) {
    let tables = cache.tables();
    if !tables.is_outdated.get() || tables.is_starting.get() || tables.is_running.replace(true) {
        return;
    }
    let cache = cache.clone();
    spawn_in(TaskQueue::Throughput, async move {
        let tables = cache.tables();
        while tables.is_outdated.get() {
            sleep(PAUSE).await;
            tables.is_outdated.set(false);
            for (table, shape) in changes(&cache) {
                if let Some(table) = table.upgrade() {
                    reshape(table, shape).await;
                }
            }
        }
        let is_tight = tables.list().iter().any(|it| !it.resident.borrow().shape.is_decoded());
        tables.is_tight.set(is_tight);
        tables.is_running.set(false);
    });
}

/// Makes a plan. Returns the tables whose shapes change, first those that free memory.
fn changes(cache: &BlockCache) -> Vec<(Weak<Inner>, Residency)> {
    let (tables, stats) = (cache.tables().list(), cache.stats());
    let claims: Vec<_> = tables.iter().map(|table| table.claim()).collect();
    let present: usize = claims.iter().map(|claim| claim.sizes.bytes(claim.present)).sum();
    let fixed = stats.reserved_bytes.saturating_sub(present);
    let budget = |share: usize| (stats.budget_bytes / 16 * share).saturating_sub(fixed);
    let budget = MemoryBudget { all: budget(PLANNED_SHARE), decoded: budget(DECODED_SHARE) };
    log_shortage(cache.tables(), &claims, budget.all);
    let all = tables.iter().zip(&claims).zip(plan::plan(&claims, budget));
    let mut changes: Vec<_> = all.filter(|((_, claim), shape)| claim.present != *shape).collect();
    changes.cold_sort_by_key(|((_, Claim { sizes, present, .. }), shape)| {
        sizes.bytes(*shape).saturating_sub(sizes.bytes(*present))
    });
    changes.into_iter().map(|((table, _), shape)| (Rc::downgrade(table), shape)).collect()
}

/// Warns when memory is first short, and each time that the shortage has doubled.
fn log_shortage(tables: &OpenTables, claims: &[Claim], budget: usize) {
    let wanted: usize = claims.iter().map(|claim| claim.sizes.bytes(Residency::PACKED)).sum();
    let missing = wanted.saturating_sub(budget);
    if missing > 2 * tables.logged_bytes.get() {
        tables.logged_bytes.set(missing.max(budget / 8));
        log::warn!(
            "the filters and indexes of a core need {} KiB and have {} KiB, so some gets read \
             more blocks from disk; more --memory avoids that",
            wanted >> 10,
            budget >> 10
        );
    }
}

/// Gives a table a shape. A table that cannot be read keeps its own, unless it had to shrink.
async fn reshape(inner: Rc<Inner>, shape: Residency) {
    let Claim { sizes, present, .. } = inner.claim();
    let link = inner.links().into_iter().find(|link| !link.is_damaged.get());
    if let Some(link) = link
        && let Some(file) = &link.file
    {
        match inner.load(&OpeningFile::new(&link.path, file, inner.salt), shape).await {
            Ok(()) if inner.sizes.get().bytes(shape) == sizes.bytes(shape) => return,
            Ok(()) => return inner.cache.tables().outdate(),
            // A compaction has replaced the table meanwhile, and its file is being removed.
            Err(_) if Rc::strong_count(&link) == 1 => {}
            Err(error) if error.damage().is_some() => {
                log::error!("{error}");
                Table(inner.clone(), link.clone()).set_damaged();
            }
            Err(error) => log::debug!("a filter or an index is read again later: {error}"),
        }
        inner.cache.tables().outdate();
    }
    if sizes.bytes(shape) < sizes.bytes(present) {
        inner.resident.take();
    }
}

impl Inner {
    fn claim(&self) -> Claim {
        Claim {
            sizes: self.sizes.get(),
            present: self.resident.borrow().shape,
            smallness: self.smallness.get(),
            is_read: self.is_read.get(),
        }
    }
}

impl Table {
    /// Says that the table's sorted run has `run_bytes` of the `all_bytes` that lookups search.
    pub(crate) fn set_run(&self, run_bytes: u64, all_bytes: u64) {
        let smallness = (all_bytes / run_bytes.max(1)).max(1).ilog2() as usize;
        if self.0.smallness.replace(smallness) != smallness {
            self.0.cache.tables().outdate();
        }
    }

    /// Notes that a get reads the table's file.
    pub(super) fn note_cold_get(&self) {
        if !self.0.is_read.replace(true) {
            self.0.cache.tables().outdate();
        }
    }
}
