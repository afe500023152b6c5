//! Makes a view of a cluster each second, as one of its clients.

use super::calls::{self, ByKind, Calls};
use super::heat::{self, Column, RegionRate};
use super::history::{History, Sample};
use super::keys::{Keys, zone};
use super::layout;
use super::model::{Kind, Region, Store, View};
use super::round::Round;
use super::survey::Survey;
use super::transactions;
use anyhow::{Result, ensure};
use pinion_client::{Cluster, RegionInfo, StoreId, uncovered_ranges};
use pinion_console::text;
use pinion_runtime::{compiled_once, now, sleep};
use pinion_types::cold_sort::ColdSort as _;
use std::collections::BTreeMap;
use std::ops::Add as _;
use std::time::Duration;

const VIEW_EVERY: Duration = Duration::from_secs(1);

/// Makes the views of one cluster.
pub struct Observer {
    cluster: Cluster,
    keys: Keys,
    survey: Survey,
    round: Round,
}

impl Observer {
    /// Takes the first readings.
    pub async fn new(cluster: Cluster, keys: Keys) -> Result<Self> {
        cluster.check_is_monitor()?;
        let survey = Survey::new(&cluster, keys).await?;
        let round = Round::ask(&cluster, &survey.summary).await;
        Ok(Self { cluster, keys, survey, round })
    }

    /// Waits for the next view. After an error, a later call may succeed.
    #[compiled_once(?Send)]
    pub async fn next(&mut self, history: &mut History) -> Result<View> {
        sleep((self.round.asked + VIEW_EVERY).since(now())).await;
        let round = Round::ask(&self.cluster, &self.survey.summary).await;
        let previous = std::mem::replace(&mut self.round, round);
        let is_outdated = self.round.contradicts(&self.survey.summary);
        self.survey.refresh(&self.cluster, self.keys, is_outdated).await;
        let (round, summary) = (&self.round, &self.survey.summary);
        ensure!(!round.loads.is_empty(), "no store answers");

        let mut view = layout::view(summary, round, self.keys);
        view.cluster = format!("{:016x}", self.cluster.id());
        view.status_age_seconds = self.survey.made.elapsed().as_secs();
        if let Some(error) = &self.survey.failure {
            view.is_well = false;
            view.notices.push(text::name(&format!("The list of regions is outdated: {error}.")));
        }
        let calls = count_calls(&previous, round, &mut view.stores);
        let all = calls.as_ref().map(|kinds| Calls::sum(kinds.values()));
        view.rate = all.as_ref().map(|all| all.rate);
        view.latency_us = all.and_then(|all| all.latency_us());
        view.kinds = kinds(round, calls.as_ref());
        let transactions = transactions::between(&previous, round, &mut view.stores);
        view.transactions = transactions;
        view.forwarded = view.stores.iter().filter_map(|store| store.forwarded).reduce(f64::add);
        view.contended_keys = transactions::contended_keys(round, self.keys);

        let gaps = uncovered_ranges(&summary.regions);
        let rates = region_rates(&summary.regions, &view.regions, &gaps);
        let (began, ended) = (previous.asked, round.asked);
        let sample = calls.map(|calls| Sample {
            began,
            ended,
            calls,
            transactions,
            heat: Column::of(&rates),
        });
        history.advance(ended, sample);
        view.span_seconds = history.span_seconds(ended);
        view.timeline = history.timeline(ended);
        view.heat = heat::map(&history.columns(), &rates, self.keys);
        for kind in &mut view.kinds {
            kind.latency_us = history.latency_us(&kind.name);
        }
        Ok(view)
    }
}

/// Sets the rate of each store that has answered both times, and returns the calls of them all.
fn count_calls(previous: &Round, round: &Round, stores: &mut [Store]) -> Option<ByKind> {
    let between = |store| calls::between(previous.loads.get(&store)?, round.loads.get(&store)?);
    let mut all = None::<ByKind>;
    for store in stores {
        let Some(kinds) = between(StoreId(store.id)) else { continue };
        store.rate = Some(Calls::sum(kinds.values()).rate);
        for (name, calls) in kinds {
            all.get_or_insert_default().entry(name).or_default().add(&calls);
        }
    }
    all
}

fn kinds(round: &Round, calls: Option<&ByKind>) -> Vec<Kind> {
    let mut totals: BTreeMap<&str, u64> = BTreeMap::new();
    for times in round.loads.values().flat_map(|load| &load.cores).flat_map(|core| &core.calls) {
        *totals.entry(&times.call).or_default() += times.count();
    }
    let kind = |(name, total): (&str, u64)| {
        let rate = calls.and_then(|kinds| Some(kinds.get(name)?.rate));
        Kind { name: text::name(name), rate, latency_us: None, total }
    };
    totals.into_iter().map(kind).collect()
}

/// The ranges of users' keys in their order, with the `gaps` that no store in reach has.
fn region_rates<'a>(
    infos: &'a [RegionInfo],
    regions: &[Region],
    gaps: &'a [(Vec<u8>, Vec<u8>)],
) -> Vec<RegionRate<'a>> {
    let known = infos.iter().zip(regions).map(|(info, region)| RegionRate {
        id: Some(region.id),
        start: &info.region.start,
        end: &info.region.end,
        rate: region.load.as_ref().map(|load| load.reads + load.writes),
    });
    let gaps = gaps.iter().map(|(start, end)| RegionRate { id: None, start, end, rate: None });
    let mut rates: Vec<_> = known.chain(gaps).filter(|it| zone(it.start) != "system").collect();
    rates.cold_sort_by_key(|range| range.start);
    rates
}
