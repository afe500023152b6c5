//! `scatter`: spreads the regions of a range of keys over the stores.

use super::{ClusterContext, patiently, say, warn};
use crate::cli::cluster::ClusterOutput;
use anyhow::{bail, ensure};
use pinion_client::{RegionInfo, Scatter, Share, Spread, StorePlacement};
use pinion_console::table::Table;
use serde_json::json;
use std::time::Duration;

/// How often to ask how far it is.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// How often the scheduler is asked to scatter at most. A round takes 2 s or more.
const ROUNDS_MAX: usize = 30;
/// A round that lasts so long without a move is stuck. A move that failed is repeated after 30 s.
const STUCK_AFTER: Duration = Duration::from_secs(45);

impl ClusterContext {
    /// Spreads regions, waits until that is done, and shows how they are spread.
    ///
    /// The end of a round proves nothing: the scheduler gives up after a while, and a new scheduler
    /// does not know the request. So rounds are repeated until the spread is even, or until a whole
    /// round finds no better one.
    pub(super) async fn scatter(&self, call: Scatter, wait: bool) -> anyhow::Result<()> {
        let mut spread = self.cluster.scatter(call.clone()).await?;
        if !wait {
            return self.show_spread(&spread);
        }
        if call.dry_run {
            return self.show_spread(&self.end_of_round(&call, spread).await?);
        }
        let mut last = None;
        for round in 0..ROUNDS_MAX {
            if round > 0 {
                spread = patiently(async || self.cluster.scatter(call.clone()).await).await?;
            }
            spread = self.end_of_round(&call, spread).await?;
            if !counts_all(&spread, &call, &self.cluster.regions().await?) {
                continue;
            }
            if is_even(&spread) {
                return self.show_spread(&spread);
            }
            let state = self.cluster.scheduler().await?;
            let this = Some((state.store, spread.clone()));
            if this == last && !state.stores.iter().any(is_coming_up) {
                warn("the spread is uneven, but rules, labels and stores allow no better one");
                return self.show_spread(&spread);
            }
            last = this;
        }
        self.show_spread(&spread)?;
        bail!("the regions are not spread after {ROUNDS_MAX} tries: see `pinion cluster status`")
    }

    /// Waits until the scheduler scatters no region of the range.
    async fn end_of_round(&self, call: &Scatter, mut spread: Spread) -> anyhow::Result<Spread> {
        let look = Scatter { dry_run: true, ..call.clone() };
        let mut since = pinion_runtime::now();
        while spread.scattering > 0 {
            pinion_runtime::sleep(LOOK_EVERY).await;
            let now = patiently(async || self.cluster.scatter(look.clone()).await).await?;
            if now != spread {
                (spread, since) = (now, pinion_runtime::now());
            } else if since.elapsed() > STUCK_AFTER {
                ensure!(
                    !self.cluster.scheduler().await?.operators.is_empty(),
                    "some regions of the range cannot be moved: see `pinion cluster status`"
                );
                since = pinion_runtime::now();
            }
        }
        Ok(spread)
    }

    fn show_spread(&self, spread: &Spread) -> anyhow::Result<()> {
        if self.output == ClusterOutput::Json {
            let stores: Vec<_> = spread
                .stores
                .iter()
                .map(|(id, share)| {
                    json!({"id": id.0, "regions": share.replicas, "leads": share.leaders})
                })
                .collect();
            let (regions, scattering) = (spread.regions, spread.scattering);
            return say(&json!({"regions": regions, "scattering": scattering, "stores": stores}));
        }
        let mut table = Table::new(&["store", "regions", "leads"]);
        for (store, share) in &spread.stores {
            table.row(vec![
                store.to_string(),
                share.replicas.to_string(),
                share.leaders.to_string(),
            ]);
        }
        say(&table.text().trim_end())
    }
}

/// Whether the scheduler knows all regions of the range, and each has a leader.
fn counts_all(
    spread: &Spread,
    Scatter { start, end, .. }: &Scatter,
    regions: &[RegionInfo],
) -> bool {
    let mut inside = regions.iter().filter(|RegionInfo { region, .. }| {
        (end.is_empty() || region.start < *end) && (region.end.is_empty() || *start < region.end)
    });
    inside.clone().count() <= spread.regions && inside.all(|info| info.is_leader)
}

/// Whether no store has two replicas or two leaders more than another.
fn is_even(spread: &Spread) -> bool {
    let is_even = |count: fn(&Share) -> u64| {
        let counts = || spread.stores.values().map(count);
        counts().max() <= counts().min().map(|least| least + 1)
    };
    is_even(|share| share.replicas) && is_even(|share| share.leaders)
}

/// Whether a store gets no regions now only because it has just started.
fn is_coming_up(store: &StorePlacement) -> bool {
    store.state == "serving" && matches!(store.condition.as_str(), "unheard" | "suspect")
}
