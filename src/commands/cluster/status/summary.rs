//! The status for the live view: the same questions and the same words as `pinion cluster status`.

use crate::cli::cluster::ClusterOutput;
use crate::commands::cluster::Call;
use crate::view::Keys;
use pinion_client::{Cluster, RegionInfo, SchedulerState, StoreInfo, StoreRecord};
use std::cell::RefCell;
use std::time::Duration;

pub(crate) struct Summary {
    pub(crate) is_well: bool,
    pub(crate) lines: Vec<String>,
    /// The stores that have not left, each with its answer.
    pub(crate) stores: Vec<(StoreRecord, Option<StoreInfo>)>,
    pub(crate) regions: Vec<RegionInfo>,
    pub(crate) scheduler: Option<SchedulerState>,
}

impl Summary {
    pub(crate) async fn of(
        cluster: &Cluster,
        timeout: Duration,
        keys: Keys,
    ) -> anyhow::Result<Self> {
        let (cluster, output) = (cluster.with_timeout(timeout), ClusterOutput::Table);
        let call = Call { cluster, output, timeout, deadline: None, dry_run: false };
        let (mut health, stores) = futures_util::try_join!(call.health(timeout), call.seen())?;
        if keys == Keys::Hidden {
            // No other line has a key: rules are named, and regions have ids.
            health.missing.fill(("(hidden)".to_owned(), "(hidden)".to_owned()));
        }
        let lines = RefCell::new(Vec::new());
        call.show(&health, &|line| {
            lines.borrow_mut().push(line.to_string());
            Ok(())
        })?;
        let stores = stores.into_iter().filter(|seen| !seen.has_left());
        Ok(Self {
            is_well: health.is_well(),
            lines: lines.into_inner(),
            stores: stores.map(|seen| (seen.record, seen.info)).collect(),
            regions: health.regions,
            scheduler: health.scheduler,
        })
    }
}

/// Takes a line of the status.
pub(super) type Say<'a> = &'a dyn Fn(&dyn std::fmt::Display) -> anyhow::Result<()>;
