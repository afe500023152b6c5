//! `/readyz?caught-up`: whether the store has caught up since its start.
//!
//! Only the leaders know what a store lacks, so a thread asks them as `pinion cluster status` does.
//! A request starts such a survey unless one runs. The first success is final: later requests cost
//! nothing, and the loss of another store does not take this one from its callers.

use super::cores::ANSWER_MAX;
use super::source::Source;
use crate::health::Health;
use anyhow::{Result, ensure};
use mio::Waker;
use pinion_client::RegionInfo;
use pinion_runtime::Instant;
use pinion_runtime::machine::Io;
use pinion_types::{PeerRole, StoreId};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{self, Receiver, TryRecvError};

pub(super) struct CatchUp {
    source: Source,
    waker: Arc<Waker>,
    survey: Option<Receiver<Result<()>>>,
    /// When the result of the last survey arrived.
    surveyed: Instant,
    /// `None` once the store has caught up.
    lack: Option<String>,
}

impl CatchUp {
    pub(super) fn new(source: Source, waker: Arc<Waker>) -> Self {
        let lack = Some("the other stores have not answered yet".to_owned());
        Self { source, waker, survey: None, surveyed: Instant::default(), lack }
    }

    /// Why the store does not count as caught up.
    pub(super) fn lack(&self) -> Option<String> {
        self.lack.as_ref().map(|why| format!("the store has not caught up: {why}"))
    }

    /// Takes in the result of the survey, if it has ended.
    pub(super) fn receive(&mut self) {
        match self.survey.as_ref().map(Receiver::try_recv) {
            None | Some(Err(TryRecvError::Empty)) => return,
            Some(Ok(result)) => self.lack = result.err().map(|error| error.to_string()),
            Some(Err(TryRecvError::Disconnected)) => {}
        }
        (self.survey, self.surveyed) = (None, pinion_runtime::now());
    }

    /// Returns whether the wait of a request that came at `since` is over.
    pub(super) fn refresh(&mut self, since: Instant) -> bool {
        if self.lack.is_none() || self.surveyed >= since || self.source.store.get().is_none() {
            return true;
        }
        if self.survey.is_none() {
            self.start_survey();
        }
        since.elapsed() >= ANSWER_MAX
    }

    fn start_survey(&mut self) {
        let (source, waker) = (self.source.clone(), self.waker.clone());
        let (sender, result) = mpsc::channel();
        let started = std::thread::Builder::new().name("catch-up".to_owned()).spawn(move || {
            let result = Io::Portable.block_on(Box::pin(survey(source)));
            // The status thread may have ended; ignore the errors.
            let _ = sender.send(result.unwrap_or_else(|error| Err(error.into())));
            let _ = waker.wake();
        });
        match started {
            Ok(_) => self.survey = Some(result),
            Err(error) => self.lack = Some(format!("cannot start a thread: {error}")),
        }
    }
}

async fn survey(source: Source) -> Result<()> {
    let asked = async {
        let (store, cluster) = source.connect().await?;
        anyhow::Ok((store, Box::pin(Health::of(&cluster, ANSWER_MAX)).await?))
    };
    // Everybody may probe, and a refusal may quote a key.
    let Ok((store, health)) = asked.await else { anyhow::bail!("no store lists its regions") };
    ensure!(health.scheduler.is_some(), "no leader of the system region answers");
    ensure!(!source.lacks_labels.load(Ordering::Relaxed), "the cluster lacks its labels");
    let gaps = pinion_client::uncovered_ranges(&health.regions);
    ensure!(gaps.is_empty(), "no store in reach has the regions of some keys");
    let waiting = health.regions.iter().filter(|info| {
        let id = info.region.id.0;
        waits_for(store, info, health.few.contains(&id) || health.is_on_left_store(&info.region))
    });
    let count = waiting.count();
    ensure!(count == 0, "regions that cannot count on it yet: {count}");
    Ok(())
}

/// Whether a region cannot count on `store` yet. A store with a new disk has no replica that could
/// lag, so it also waits for the regions that lack voters.
fn waits_for(store: StoreId, info: &RegionInfo, lacks_voters: bool) -> bool {
    match info.region.peers.iter().find(|peer| peer.store == store) {
        // A learner that only evens out the stores' data does not matter to a quorum.
        Some(own) if own.role != PeerRole::Learner => {
            !info.is_leader
                || info.peers_pending.contains(&own.id)
                || lacks_voters && own.role != PeerRole::Voter
        }
        _ => lacks_voters,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pinion_types::{Peer, PeerId};

    #[test]
    fn a_region_waits_for_a_voter_that_lags_and_for_one_that_it_lacks() {
        let (store, id) = (StoreId(4), PeerId(9));
        let waits = |info: &RegionInfo| [false, true].map(|few| waits_for(store, info, few));
        let mut info = RegionInfo { is_leader: true, ..RegionInfo::default() };
        assert_eq!(waits(&info), [false, true]);
        info.region.peers.push(Peer { id, store, role: PeerRole::Learner });
        assert_eq!(waits(&info), [false, true]);
        info.region.peers[0].role = PeerRole::Voter;
        assert_eq!(waits(&info), [false, false]);
        assert_eq!(waits(&RegionInfo { is_leader: false, ..info.clone() }), [true, true]);
        assert_eq!(waits(&RegionInfo { peers_pending: vec![id], ..info }), [true, true]);
    }
}
