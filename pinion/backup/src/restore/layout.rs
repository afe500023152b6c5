//! Splitting and scattering the regions of a restore while they are empty, so that all stores take
//! the writes, and no data has to move afterwards.

use crate::borders::Cause;
use crate::format::manifest::Manifest;
use crate::progress::Observer;
use crate::range::{KeyRange, border_in};
use crate::retry::{is_passing, patiently};
use crate::{Error, Event};
use pinion_client::{Cluster, Refusal, Scatter, SplitCause, Zone};
use pinion_runtime::{now, sleep};
use pinion_types::cold_sort::ColdCollect as _;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Keys of one split at most. A store takes 256.
const SPLIT_KEYS_MAX: usize = 128;
/// Splits that may fail in a row.
const FAILURES_MAX: u32 = 10;
const LOOK_EVERY: Duration = Duration::from_millis(250);
/// The restore goes on if the scheduler makes no progress for so long.
const STUCK_AFTER: Duration = Duration::from_secs(20);

/// Callers' keys at which regions begin.
pub(super) type Borders = BTreeMap<Vec<u8>, Cause>;

/// The keys at which to split: where the backup's regions with keys begin, where the old cluster
/// had borders that stay, and where rules begin and end.
pub(super) fn borders(
    manifest: &Manifest,
    zone: Zone,
    range: &KeyRange,
    has_rules: bool,
) -> Borders {
    let saved = manifest.configuration.regions.as_ref();
    // A part may begin at a border that was made while the backup ran.
    let unlisted = if saved.is_some() { Cause::Size } else { Cause::Kept };
    let parts = manifest.parts.iter().filter(|part| part.zone() == zone);
    let mut all: Borders = parts.map(|part| (part.range.start.clone(), unlisted)).collect();
    for border in saved.into_iter().flatten() {
        if let Some(key) = border_in(zone, &border.key)
            && (border.cause == Cause::Kept || all.contains_key(&key))
        {
            all.insert(key, border.cause);
        }
    }
    let rules = manifest.configuration.borders().filter(|_| has_rules);
    all.extend(rules.filter_map(|stored| Some((border_in(zone, stored)?, Cause::Kept))));
    all.retain(|key, _| !key.is_empty() && range.contains(key));
    all
}

/// Lets the scheduler merge at those of these borders at which the old cluster's could.
pub(super) async fn release(cluster: &Cluster, zone: Zone, borders: &Borders) -> Result<(), Error> {
    if borders.values().all(|cause| *cause == Cause::Kept) {
        return Ok(());
    }
    let regions = patiently(async || cluster.regions().await).await?;
    for (saved, cause) in [(Cause::Size, SplitCause::Size), (Cause::Load, SplitCause::Load)] {
        let has_cause = |key: Vec<u8>| borders.get(&key) == Some(&saved);
        let ours =
            regions.iter().filter(|it| border_in(zone, &it.region.start).is_some_and(has_cause));
        let ids: Vec<_> = ours.map(|info| info.region.id).collect();
        patiently(async || cluster.border_causes(&ids, Some(cause)).await).await?;
    }
    Ok(())
}

/// Splits a zone at these keys, and spreads the regions of the range over the stores. Returns the
/// keys that were no borders before, in their order.
pub(super) async fn prepare(
    cluster: &Cluster,
    zone: Zone,
    range: &KeyRange,
    borders: &Borders,
    observer: Observer<'_>,
) -> Result<Vec<Vec<u8>>, Error> {
    if borders.is_empty() {
        return Ok(Vec::new());
    }
    let new = split(cluster, zone, borders).await?;
    let stores = patiently(async || cluster.stores().await).await?;
    if stores.iter().filter(|store| !store.addresses.is_empty()).count() == 1 {
        return Ok(new);
    }
    let end =
        if range.end.is_empty() { zone.end().to_vec() } else { zone.stored_start(&range.end) };
    let call = Scatter { start: zone.stored_start(&range.start), end, dry_run: false };
    if let Err(why) = scatter(cluster, call, borders.len()).await {
        observer(Event::Notice(format!("the restore goes on before regions are spread: {why}")));
    }
    Ok(new)
}

async fn split(cluster: &Cluster, zone: Zone, borders: &Borders) -> Result<Vec<Vec<u8>>, Error> {
    let mut failures = 0;
    let mut missing = missing_borders(cluster, zone, borders).await?;
    let new = missing.clone();
    while !missing.is_empty() {
        let count = missing.len().min(SPLIT_KEYS_MAX);
        match cluster.split_in(zone, &missing[..count]).await {
            Ok(_) => (missing, failures) = (missing.split_off(count), 0),
            // A store refuses a key that is a border already.
            Err(error)
                if failures < FAILURES_MAX
                    && (is_passing(&error)
                        || matches!(
                            error,
                            pinion_client::Error::Refused(Refusal::InvalidArgument(_))
                        )) =>
            {
                failures += 1;
                sleep(LOOK_EVERY * failures).await;
                missing = missing_borders(cluster, zone, borders).await?;
            }
            Err(error) => return Err(error.into()),
        }
    }
    Ok(new)
}

async fn missing_borders(
    cluster: &Cluster,
    zone: Zone,
    borders: &Borders,
) -> Result<Vec<Vec<u8>>, Error> {
    let regions = patiently(async || cluster.regions().await).await?;
    let there: BTreeSet<_> =
        regions.iter().filter_map(|info| border_in(zone, &info.region.start)).cold_collect();
    Ok(borders.keys().filter(|key| !there.contains(*key)).cloned().collect())
}

/// Waits until the scheduler knows the new regions, asks it to scatter them, and waits for that.
async fn scatter(cluster: &Cluster, call: Scatter, regions: usize) -> Result<(), String> {
    let (mut is_asked, mut last, mut changed) = (false, None, now());
    let ask = async |dry_run| {
        let spread = cluster.scatter(Scatter { dry_run, ..call.clone() }).await;
        spread.map_err(|error| error.to_string())
    };
    while changed.elapsed() < STUCK_AFTER {
        let spread = ask(true).await?;
        if is_asked && spread.scattering == 0 {
            return Ok(());
        }
        if !is_asked && spread.regions >= regions {
            is_asked = ask(false).await.map(|_| true)?;
        }
        if last.as_ref() != Some(&spread) {
            (last, changed) = (Some(spread), now());
        }
        sleep(LOOK_EVERY).await;
    }
    Err("the scheduler makes no progress".to_owned())
}
