//! The regions as a user with prefixes sees them: only those with its raw keys, and no bound that
//! lies outside of its prefixes.

use crate::AdminService;
use pinion_capnp::admin::{FindRegion, Regions};
use pinion_capnp::convert::sight::clip;
use pinion_capnp::{Refusal, RegionInfo, RegionPage};
use pinion_security::Rights;

fn seen(rights: &Rights, mut info: RegionInfo) -> Option<RegionInfo> {
    // The region may have the keys of others too.
    (info.approximate_size_bytes, info.approximate_keys) = (0, 0);
    clip(rights.prefixes()?, &mut info.region).then_some(info)
}

pub(super) async fn regions(
    service: &impl AdminService,
    rights: &Rights,
    Regions { start, limit }: Regions,
) -> Result<RegionPage, Refusal> {
    // The caller's start is compared with clipped bounds, or it could search for the true ones.
    let all = service.regions(Regions { start: Vec::new(), limit: 0 }).await?.regions;
    let visible = all.into_iter().filter_map(|info| seen(rights, info));
    let mut rest = visible.filter(|info| info.region.start >= start);
    let limit = if limit == 0 { usize::MAX } else { limit as usize };
    let regions = rest.by_ref().take(limit).collect();
    Ok(RegionPage { regions, resume: rest.next().map(|info| info.region.start) })
}

pub(super) async fn region(
    service: &impl AdminService,
    rights: &Rights,
    call: FindRegion,
) -> Result<RegionInfo, Refusal> {
    seen(rights, service.region(call).await?).ok_or(Refusal::NoRegionForKey)
}
