//! The borders of the cluster's regions, as a backup keeps them: which stay, and which may go.

use crate::Error;
use crate::format::base64_bytes;
use crate::retry::patiently;
use pinion_client::{Cluster, SplitCause, Zone};
use pinion_types::cold_sort::ColdCollect as _;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The border at which a region begins.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Border {
    /// A stored key.
    #[serde(with = "base64_bytes")]
    pub(crate) key: Vec<u8>,
    pub(crate) cause: Cause,
}

/// Why a border was made.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Cause {
    Size,
    Load,
    /// An administrator or a rule has made it, or its cause is of a later release. It stays.
    #[serde(other)]
    Kept,
}

/// The borders within the zones of callers' keys.
pub(crate) async fn read(cluster: &Cluster) -> Result<Vec<Border>, Error> {
    let mut regions = patiently(async || cluster.regions().await).await?;
    regions.retain(|info| {
        let is_within = |zone| crate::range::border_in(zone, &info.region.start).is_some();
        is_within(Zone::Raw) || is_within(Zone::Transactional)
    });
    let ids: Vec<_> = regions.iter().map(|info| info.region.id).collect();
    let causes = patiently(async || cluster.border_causes(&ids, None).await).await?;
    // A border that has gone meanwhile has lost its cause, and would seem to be one that stays.
    let still = patiently(async || cluster.regions().await).await?;
    let still: BTreeSet<_> = still.iter().map(|info| info.region.id).cold_collect();
    let all = regions.into_iter().zip(causes).filter(|(info, _)| still.contains(&info.region.id));
    let borders = all.map(|(info, cause)| Border {
        key: info.region.start.clone(),
        cause: match cause {
            None => Cause::Kept,
            Some(SplitCause::Load) => Cause::Load,
            Some(_) => Cause::Size,
        },
    });
    Ok(borders.collect())
}
