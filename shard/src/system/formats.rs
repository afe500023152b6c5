//! Asks the coordinator to adopt the formats that this store's writers request.

use crate::cluster::formats::StoreFormats;
use crate::cluster::system_region::ClusterCall;
use crate::core::Shard;
use crate::records::formats::FormatSet;
use pinion_types::{CoreId, Refusal};
use std::time::Duration;

/// How often a store asks for a format that it has not got.
const ASK_EVERY: Duration = Duration::from_secs(2);

/// Asks for the formats that the core's writers request. Core 0 asks for all cores.
pub(crate) async fn pass_requests_on(shard: Shard) {
    let (writers, choice) = (shard.engine().formats(), shard.0.formats.choice.get());
    // The leader's last answer, which says whether the cluster is new.
    let mut cluster = None;
    loop {
        let wanted = FormatSet::matching(|it| writers.is_wanted(it) && !writers.is_allowed(it))
            & choice.written(cluster.unwrap_or(FormatSet::NEW_CLUSTER));
        if wanted.is_empty() {
            writers.next_request().await;
        } else if shard.core() == CoreId(0) {
            let wanted = wanted & choice.written(cluster.unwrap_or_default());
            let answer = Box::pin(ask(&shard, wanted)).await.ok();
            cluster = answer.or(cluster);
            if !answer.is_some_and(|adopted| adopted.contains(wanted)) {
                pinion_runtime::pause(ASK_EVERY).await;
            }
        } else {
            shard.tell(CoreId(0), move |shard| {
                for format in wanted.formats() {
                    shard.engine().formats().request(format);
                }
            });
            writers.next_request().await;
        }
    }
}

async fn ask(shard: &Shard, wanted: FormatSet) -> Result<FormatSet, Refusal> {
    let adopted = shard.ask_system_region(ClusterCall::AdoptFormats(wanted)).await?.formats()?;
    StoreFormats(shard).record(adopted).await.map(|()| adopted)
}
