//! Tells the log whether it may write its archive, and how much it may keep for other stores.

use crate::cluster::formats::StoreFormats;
use crate::core::Shard;
use crate::options::Retention;
use pinion_capnp::link::Features;
use pinion_types::CoreId;
use std::time::Duration;

const ROUND_PAUSE: Duration = Duration::from_millis(500);
/// After a start, the other stores are asked in so many rounds whether they know archives, while
/// the log keeps what it has. Later they are asked once in so many rounds.
const ASKED_ROUNDS: u64 = 10;

/// Runs until the core stops.
pub(crate) async fn keep_within_limits(shard: Shard, limits: Retention) {
    let (engine, log) = (shard.engine(), shard.engine().log());
    let mut is_known = false;
    for round in 1.. {
        pinion_runtime::pause(ROUND_PAUSE).await;
        let is_early = round < ASKED_ROUNDS;
        if !is_known && (is_early || round % ASKED_ROUNDS == 0) {
            is_known = all_know_archives(&shard).await;
        }
        let room = engine.room_for_archive(shard.0.mailbox.cores());
        // Every format is younger than the archive, and its record outlasts a restart.
        let has_formats = !StoreFormats(&shard).adopted().is_empty();
        let may_write = is_known || has_formats || log.has_had_archive();
        let is_allowed = (may_write || !is_early).then_some(may_write && room > 0);
        // A log that is longer than the data costs more than snapshots of all regions.
        let mut worth = engine.options().replay_bytes_max;
        if limits.is_within_replay {
            worth = worth.saturating_sub(log.replay_bytes());
        } else if log.retained_bytes() > worth / 2 {
            let data = shard.peers().iter().map(|peer| peer.tree().size().bytes()).sum();
            worth = worth.saturating_add(data);
        }
        log.limit_archive(is_allowed, limits.bytes_max.min(room).min(worth));
    }
}

/// Core 0 asks for all cores, so that the others need no links for it.
async fn all_know_archives(shard: &Shard) -> bool {
    let stores = shard.0.transport.stores();
    if shard.core() == CoreId(0) || stores.others().iter().all(|store| stores.has_left(*store)) {
        return shard.0.transport.require_feature(Features::LOG_ARCHIVE).await.is_ok();
    }
    shard.0.transport.is_agreed(Features::LOG_ARCHIVE)
}
