//! Logs changes in a store's condition, for the person on call. Every second core 0 asks all cores
//! which regions they lead, which stores do not answer, and how slow the disk is. One line stands
//! for all regions that changed leaders together, so that the end of a store with ten thousand
//! regions is no ten thousand lines.

use crate::coordinator::named;
use crate::monitor::Monitor;
use pinion_runtime::cold::join_all;
use pinion_runtime::{Instant, now};
use pinion_types::small_map::{SmallMap, SmallSet};
use pinion_types::{CoreId, RegionId, StoreId};
use std::collections::BTreeSet;
use std::time::Duration;

/// How often core 0 asks.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// A write of the log that takes so long is worth a line.
const LOGGED_WRITE_MIN: Duration = Duration::from_millis(500);

/// How a core is.
struct CoreCondition {
    led: BTreeSet<RegionId>,
    /// Stores that do not answer the leaders on this core.
    silent: SmallSet<StoreId>,
    /// How long the disk takes for a write of the log.
    write_time: Option<Duration>,
}

/// How the store was at the last look.
#[derive(Default)]
struct StoreCondition {
    led: BTreeSet<RegionId>,
    /// Since when each store does not answer, and whether that was logged: one look may fall into a
    /// short pause.
    silent: SmallMap<StoreId, (Instant, bool)>,
    slow: SmallMap<CoreId, Instant>,
}

impl Monitor {
    /// Logs what happens to the store, until the core stops.
    pub(crate) async fn log_events(self) {
        let mut seen = StoreCondition::default();
        loop {
            pinion_runtime::pause(LOOK_EVERY).await;
            let conditions =
                join_all(self.core.all_cores().map(|core| self.condition_of(core))).await;

            let conditions: Vec<_> = conditions.into_iter().flatten().collect();
            for (is_warning, line) in seen.look(&conditions) {
                match is_warning {
                    true => log::warn!("{line}"),
                    false => log::info!("{line}"),
                }
            }
        }
    }

    async fn condition_of(&self, core: CoreId) -> Option<(CoreId, CoreCondition)> {
        if core == self.core.id() {
            return Some((core, self.condition()));
        }
        let condition =
            self.core.call_at_once(core, async |monitor: Monitor| monitor.condition()).await;
        condition.ok().map(|condition| (core, condition))
    }

    fn condition(&self) -> CoreCondition {
        let mut survey = self.led.borrow_mut();
        survey.update(self.core.regions(), |peer| {
            let lost = peer.is_leader().then(|| peer.unreachable())?.into_iter();
            Some(lost.filter_map(|id| Some(peer.member(id)?.store)).collect())
        });
        let led = survey.facts().keys().copied().collect();
        let silent = survey.facts().values().flatten().copied().collect();
        CoreCondition { led, silent, write_time: self.core.engine().log().write_time() }
    }
}

impl StoreCondition {
    /// The lines that tell what has changed, each with whether it is a warning.
    fn look(&mut self, conditions: &[(CoreId, CoreCondition)]) -> Vec<(bool, String)> {
        let mut lines = Vec::new();
        let led = conditions.iter().flat_map(|(_, condition)| &condition.led).copied().collect();
        let before = std::mem::replace(&mut self.led, led);
        for (regions, what) in [
            (self.led.difference(&before), "this store leads"),
            (before.difference(&self.led), "this store no longer leads"),
        ] {
            let regions: Vec<_> = regions.copied().collect();
            if !regions.is_empty() {
                lines.push((false, format!("{what} {}", named(&regions))));
            }
        }
        let silent = conditions.iter().flat_map(|(_, condition)| &condition.silent);
        self.look_at_stores(silent.copied().collect(), &mut lines);
        for (core, condition) in conditions {
            self.look_at_disk(*core, condition.write_time, &mut lines);
        }
        lines
    }

    fn look_at_stores(&mut self, silent: SmallSet<StoreId>, lines: &mut Vec<(bool, String)>) {
        self.silent.retain(|store, (since, was_logged)| {
            let is_silent = silent.contains(store);
            if *was_logged && !is_silent {
                let seconds = since.elapsed().as_secs();
                lines.push((false, format!("store {store} answers again, after {seconds} s")));
            }
            is_silent
        });
        for store in silent {
            match self.silent.get_mut(&store) {
                None => drop(self.silent.insert(store, (now(), false))),
                Some((_, was_logged)) if !*was_logged => {
                    *was_logged = true;
                    lines.push((true, format!("store {store} does not answer")));
                }
                Some(_) => {}
            }
        }
    }

    fn look_at_disk(
        &mut self,
        core: CoreId,
        write_time: Option<Duration>,
        lines: &mut Vec<(bool, String)>,
    ) {
        match write_time.filter(|time| *time >= LOGGED_WRITE_MIN) {
            Some(time) if !self.slow.contains_key(&core) => {
                self.slow.insert(core, now());
                let line =
                    format!("the disk is slow: a write to the log of core {core} takes {time:.1?}");
                lines.push((true, line));
            }
            Some(_) => {}
            None => {
                if let Some(since) = self.slow.remove(&core) {
                    let seconds = since.elapsed().as_secs();
                    let line = format!(
                        "the disk writes the log of core {core} in time again, after {seconds} s"
                    );
                    lines.push((false, line));
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn condition(
        led: impl IntoIterator<Item = u64>,
        silent: &[u64],
        write_ms: u64,
    ) -> CoreCondition {
        CoreCondition {
            led: led.into_iter().map(RegionId).collect(),
            silent: silent.iter().copied().map(StoreId).collect(),
            write_time: Some(Duration::from_millis(write_ms)),
        }
    }

    fn lines(seen: &mut StoreCondition, conditions: [CoreCondition; 2]) -> Vec<String> {
        let conditions: Vec<_> = [CoreId(0), CoreId(1)].into_iter().zip(conditions).collect();
        seen.look(&conditions).into_iter().map(|(_, line)| line).collect()
    }

    #[test]
    fn regions_that_change_leaders_together_are_one_line() {
        let mut seen = StoreCondition::default();
        let at_first = lines(&mut seen, [condition(1..=9, &[], 0), condition([10], &[], 0)]);
        assert_eq!(at_first, ["this store leads 10 regions: 1, 2, 3, 4, 5, 6, 7, 8 and 2 others"]);
        // A region may move from one core to the other.
        let moved = lines(&mut seen, [condition(2..=9, &[], 0), condition([1, 10], &[], 0)]);
        assert_eq!(moved, [] as [&str; 0]);
        let lost = lines(&mut seen, [condition(2..=9, &[], 0), condition([10], &[], 0)]);
        assert_eq!(lost, ["this store no longer leads region 1"]);
    }

    #[test]
    fn a_store_is_lost_when_it_is_silent_for_two_looks() {
        let mut seen = StoreCondition::default();
        let looks = [&[][..], &[2], &[], &[2], &[2], &[2], &[]];
        let said = looks.map(|silent| {
            lines(&mut seen, [condition([], silent, 0), condition([], silent, 0)]).concat()
        });
        let answers = "store 2 answers again, after 0 s";
        assert_eq!(said, ["", "", "", "", "store 2 does not answer", "", answers]);
    }

    #[test]
    fn a_slow_disk_is_told_once_and_when_it_is_over() {
        let mut seen = StoreCondition::default();
        let mut look = |write_ms| {
            lines(&mut seen, [condition([], &[], 1), condition([], &[], write_ms)]).concat()
        };
        assert_eq!(look(700), "the disk is slow: a write to the log of core 1 takes 700.0ms");
        assert_eq!(look(900), "");
        assert!(look(2).starts_with("the disk writes the log of core 1 in time again"));
    }
}
