//! Tells the log whether it may write its archive, and how much it may keep for other stores.

use crate::driver::Driver;
use crate::options::Retention;
use pinion_engine::formats::Format;
use std::time::Duration;

const ROUND_PAUSE: Duration = Duration::from_millis(500);

/// Runs until the core stops.
pub(crate) async fn keep_within_limits(driver: Driver, limits: Retention) {
    let (engine, log) = (driver.core.engine(), driver.core.engine().log());
    loop {
        pinion_runtime::pause(ROUND_PAUSE).await;
        let space = engine.space_for_archive(driver.core.cores());
        // The log keeps what it has until core 0 has recorded the archive's format.
        let has_format =
            driver.cluster.formats().adopted().contains(Format::ArchiveChecksums.into());
        let is_allowed = has_format.then_some(space > 0);
        // A log that is longer than the data costs more than snapshots of all regions.
        let mut worth = engine.options().replay_bytes_max;
        if limits.is_within_replay {
            worth = worth.saturating_sub(log.replay_bytes());
        } else if log.retained_bytes() > worth / 2 {
            let data = driver.core.peers().iter().map(|peer| peer.tree().size().bytes()).sum();
            worth = worth.saturating_add(data);
        }
        log.limit_archive(is_allowed, limits.bytes_max.min(space).min(worth));
    }
}
