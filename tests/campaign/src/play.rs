//! A campaign from start to end: a cluster is made, clients are let loose on it and faults
//! too; then all faults are healed, the cluster must come to rest, and what the clients saw must
//! have been possible.

use crate::checker::{self, Ledger};
use crate::clients::{self, Load};
use crate::cluster::{Cluster, Plan, Stop};
use crate::convergence;
use crate::nemesis::Nemesis;
use crate::shared::Shared;
use anyhow::{Result, anyhow};
use pinion_client::Client;
use pinion_workload::Random;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

/// How long the cluster may take until all is as it should be.
const CONVERGES_WITHIN: Duration = Duration::from_mins(1);

/// What a play is made of.
pub struct CampaignConfig {
    /// The cluster.
    pub plan: Plan,
    /// Clients and administrator.
    pub load: Load,
    /// How long each fault lasts at most, and a quarter of that at least.
    pub lasts_max: Duration,
    /// How long clients go on after the last fault is healed.
    pub calm: Duration,
}

/// A play whose clients have ended, and whose cluster is there.
pub struct CampaignRun {
    /// The cluster, and what befell it.
    pub nemesis: Nemesis,
    /// How long clients were at work.
    pub time: Duration,
    client: Client,
    ledger: Ledger,
    injected: Result<()>,
}

/// What a cluster had when it was at rest.
pub struct FinalState {
    /// Its regions.
    pub regions: usize,
    /// Keys that the clients see.
    pub keys: usize,
}

/// Plays as long as it is told to go on, with the stores' files and logs in `work`. What goes wrong
/// with the stores [`CampaignRun::end`] says.
///
/// # Errors
/// When the cluster cannot be made, or the clients cannot run.
pub fn play(
    setting: &CampaignConfig,
    program: &Path,
    work: &Path,
    shared: &Arc<Shared>,
    stop: Stop,
    mut random: Random,
    goes_on: impl FnMut(&Nemesis) -> bool,
) -> Result<CampaignRun> {
    let (cluster, client) = Cluster::start(&setting.plan, program, work, shared.clone(), stop)?;
    let (rounds, checker) = checker::start(shared.clone(), work.to_owned());
    let clients =
        clients::start(setting.load, setting.plan.stores, shared.clone(), rounds, random.fork());
    let mut nemesis = Nemesis::new(cluster, client.clone(), random, setting.lasts_max)?;
    let begun = Instant::now();
    let injected = nemesis.run(goes_on);
    shared.is_calm.store(true, Relaxed);
    let injected = injected.and_then(|()| nemesis.cluster.wait(setting.calm));
    shared.ends.store(true, Relaxed);
    let time = begun.elapsed();
    clients.join().map_err(|_| anyhow!("the clients' thread panicked"))??;
    let ledger = checker.join().map_err(|_| anyhow!("the checker's thread panicked"))?;
    Ok(CampaignRun { nemesis, time, client, ledger, injected })
}

impl CampaignRun {
    /// The stores come to rest, are compared, and are stopped; nothing may have been found to be
    /// wrong.
    ///
    /// # Errors
    /// When anything is wrong, or was.
    pub fn end(&mut self, program: &Path) -> Result<FinalState> {
        std::mem::replace(&mut self.injected, Ok(()))?;
        let cluster = &mut self.nemesis.cluster;
        cluster.check()?;
        let regions =
            convergence::wait_until_whole(&self.client, cluster.stores.len(), CONVERGES_WITHIN)?;
        let count = regions.len();
        let keys = convergence::compare(regions, &self.ledger)?;
        cluster.check()?;
        cluster.stop(program)?;
        Ok(FinalState { regions: count, keys })
    }
}
