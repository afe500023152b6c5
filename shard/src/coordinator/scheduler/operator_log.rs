//! The scheduler's work in the log, for the person on call. One line stands for all regions that
//! changed their placement in the same way.

use pinion_scheduler::operator::{EndedOperator, OperatorResult};
use pinion_scheduler::rules::UnmetRule;
use pinion_scheduler::{ClusterView, Operator, Placement};
use pinion_types::cold_sort::ColdSort as _;
use pinion_types::{RegionId, StoreId};
use std::collections::BTreeMap;
use std::time::Duration;

/// Regions that a line names; it counts the others.
const REGIONS_NAMED_MAX: usize = 8;
/// How often a line is written at most.
const LOG_EVERY: Duration = Duration::from_secs(1);

/// Which operators and unmet rules were logged.
#[derive(Debug, Default)]
pub(crate) struct OperatorLog {
    ended: u64,
    last: Duration,
    unmet: Vec<UnmetRule>,
    slow: Vec<StoreId>,
    conditions_checked: Duration,
}

impl OperatorLog {
    /// Logs the operators that have ended since the last time, and news of unmet rules and slow
    /// stores.
    pub(crate) fn follow(&mut self, view: &ClusterView, now: Duration) {
        self.follow_conditions(view, now);
        let new = view.operators_ended() - self.ended;
        if new == 0 || now.saturating_sub(self.last) < LOG_EVERY {
            return;
        }
        (self.ended, self.last) = (view.operators_ended(), now);
        let new = usize::try_from(new).unwrap_or(usize::MAX);
        for (is_warning, line) in lines(view, view.ended_operators().take(new)) {
            match is_warning {
                true => log::warn!("{line}"),
                false => log::info!("{line}"),
            }
        }
    }

    fn follow_conditions(&mut self, view: &ClusterView, now: Duration) {
        if now.saturating_sub(self.conditions_checked) < LOG_EVERY {
            return;
        }
        self.follow_slow_stores(view);
        let unmet = view.unmet_rules();
        for rule in unmet.iter().filter(|rule| !self.unmet.contains(rule)) {
            log::warn!("{}", rule.to_string().escape_debug());
        }
        let names = view.rules().chunk_by(|one, other| one.name == other.name);
        for rule in names.filter_map(<[_]>::first) {
            let is_in = |list: &[UnmetRule]| list.iter().any(|there| there.name == rule.name);
            if is_in(&self.unmet) && !is_in(&unmet) {
                log::info!("rule {} can be met now", rule.name.escape_debug());
            }
        }
        (self.unmet, self.conditions_checked) = (unmet, now);
    }

    fn follow_slow_stores(&mut self, view: &ClusterView) {
        let slow: Vec<StoreId> = view.stores().filter(|it| it.is_slow).map(|it| it.store).collect();
        for store in slow.iter().filter(|store| !self.slow.contains(store)) {
            log::warn!(
                "store {store} has a much slower disk than the others, and loses its leaders"
            );
        }
        for store in self.slow.iter().filter(|store| !slow.contains(store)) {
            log::info!("store {store} no longer counts as slow");
        }
        self.slow = slow;
    }
}

/// The lines for some operators, each with whether it is a warning.
fn lines<'a>(
    view: &ClusterView,
    ended: impl Iterator<Item = &'a EndedOperator>,
) -> Vec<(bool, String)> {
    let mut alike: BTreeMap<(bool, String), Vec<RegionId>> = BTreeMap::new();
    for EndedOperator { operator, result, .. } in ended {
        let is_warning = matches!(result, OperatorResult::TimedOut | OperatorResult::StoreLost(_));
        let what = format!("{} ({}): {result}", change(operator), view.reason_of(operator));
        alike.entry((is_warning, what)).or_default().push(operator.region);
    }
    let line = |((is_warning, what), mut regions): ((bool, String), Vec<RegionId>)| {
        regions.cold_sort();
        (is_warning, format!("placement of {}: {what}", named(&regions)))
    };
    alike.into_iter().map(line).collect()
}

fn change(operator: &Operator) -> String {
    let (from, goal) = (&operator.from, &operator.goal);
    match (only_in(from, goal).as_str(), only_in(goal, from).as_str()) {
        ("", "") => match (from.leader(), goal.leader()) {
            (Some(before), Some(after)) if before != after => {
                format!("the leader goes from store {before} to {after}")
            }
            _ => "learners become voters".to_owned(),
        },
        ("", gained) => format!("a replica for store {gained}"),
        (lost, "") => format!("no replica on store {lost}"),
        (lost, gained) => format!("a replica goes from store {lost} to {gained}"),
    }
}

/// The stores of a placement that another one does not have.
fn only_in(placement: &Placement, other: &Placement) -> String {
    let stores = placement.stores().filter(|store| !other.has(*store));
    stores.map(|store: StoreId| store.to_string()).collect::<Vec<_>>().join(" and ")
}

/// Regions as people read them.
pub(crate) fn named(regions: &[RegionId]) -> String {
    let names: Vec<_> = regions.iter().take(REGIONS_NAMED_MAX).map(ToString::to_string).collect();
    let others = regions.len() - names.len();
    match (regions, others) {
        ([region], _) => format!("region {region}"),
        (_, 0) => format!("{} regions: {}", regions.len(), names.join(", ")),
        _ => format!("{} regions: {} and {others} others", regions.len(), names.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pinion_scheduler::plan::Component;

    fn ended(region: u64, from: [u64; 3], to: [u64; 3], result: OperatorResult) -> EndedOperator {
        let placement =
            |stores: [u64; 3]| Placement::new(stores.map(StoreId), [], Some(StoreId(stores[0])));
        let operator = Operator {
            region: RegionId(region),
            reason: Component::Misplaced,
            from: placement(from),
            goal: placement(to),
            begun: Duration::ZERO,
            deadline: Duration::ZERO,
            bytes: 0,
            version: 1,
        };
        EndedOperator { operator, result, ended: Duration::ZERO }
    }

    #[test]
    fn regions_that_changed_alike_share_a_line() {
        let all = [
            ended(9, [1, 2, 3], [1, 2, 4], OperatorResult::Done),
            ended(5, [1, 2, 3], [1, 2, 4], OperatorResult::Done),
            ended(7, [1, 2, 3], [2, 1, 3], OperatorResult::Done),
            ended(3, [1, 2, 3], [1, 2, 4], OperatorResult::TimedOut),
        ];
        let said: Vec<_> =
            lines(&ClusterView::default(), all.iter()).into_iter().map(|(_, line)| line).collect();
        assert_eq!(
            said,
            [
                "placement of 2 regions: 5, 9: a replica goes from store 3 to 4 (misplaced): done",
                "placement of region 7: the leader goes from store 1 to 2 (misplaced): done",
                "placement of region 3: a replica goes from store 3 to 4 (misplaced): timed out",
            ]
        );
    }
}
