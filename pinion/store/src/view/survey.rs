//! The stores, regions and health of a cluster.
//!
//! A survey lists every replica, and takes seconds if a store or the scheduler is away. So it runs
//! beside the questions for load, and less often in a large cluster.

use super::Summary;
use super::keys::Keys;
use anyhow::{Result, anyhow};
use pinion_client::Cluster;
use pinion_runtime::mailbox::oneshot;
use pinion_runtime::{Instant, now, spawn, time};
use std::time::Duration;

/// How long each question may take.
const ANSWER_MAX: Duration = Duration::from_secs(2);
/// How long a view waits for a survey before it uses the previous one.
const WAIT_MAX: Duration = Duration::from_millis(300);
/// While nothing seems to change, surveys list so many replicas a second.
const REPLICAS_PER_SECOND: u64 = 1000;

pub(super) struct Survey {
    pub(super) summary: Summary,
    pub(super) made: Instant,
    /// Why the last survey has failed.
    pub(super) failure: Option<anyhow::Error>,
    /// When the last survey has ended, even if it has failed.
    tried: Instant,
    pending: Option<oneshot::Receiver<Result<Summary>>>,
}

impl Survey {
    pub(super) async fn new(cluster: &Cluster, keys: Keys) -> Result<Self> {
        let summary = ask(cluster, keys).await?;
        Ok(Self { summary, made: now(), failure: None, tried: now(), pending: None })
    }

    /// Repeats the survey if it is due, or if the caller has seen that it is outdated.
    pub(super) async fn refresh(&mut self, cluster: &Cluster, keys: Keys, is_outdated: bool) {
        let replicas: usize = self.summary.regions.iter().map(|info| info.region.peers.len()).sum();
        let is_due = self.tried.elapsed().as_secs() >= replicas as u64 / REPLICAS_PER_SECOND;
        if self.pending.is_none() && (is_due || is_outdated) {
            let (cluster, (answer, pending)) = (cluster.clone(), oneshot::channel());
            spawn(async move { drop(answer.send(ask(&cluster, keys).await)) });
            self.pending = Some(pending);
        }
        if let Some(pending) = &mut self.pending
            && let Some(answer) = time::timeout(WAIT_MAX, pending).await
        {
            (self.pending, self.tried) = (None, now());
            match answer.unwrap_or_else(|error| Err(error.into())) {
                Ok(summary) => (self.summary, self.made, self.failure) = (summary, now(), None),
                Err(error) => self.failure = Some(error),
            }
        }
    }
}

async fn ask(cluster: &Cluster, keys: Keys) -> Result<Summary> {
    Box::pin(Summary::of(cluster, ANSWER_MAX, keys)).await.map_err(|error| match keys {
        Keys::Shown => error,
        // A refusal may quote a key.
        Keys::Hidden => anyhow!("no store lists its regions"),
    })
}
