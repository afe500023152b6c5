//! Takes calls out of a tag if another tag has them too.
//!
//! YCSB logs a read-modify-write once as a whole, and again as a read and as an update. A log does
//! not tell which reads those are, so the same share of all latencies is taken out.

use crate::reports::{FAILED, SERVICE, histogram};
use hdrhistogram::Histogram;
use std::collections::BTreeMap;

pub(super) const WHOLE: &str = "read-modify-write";

/// The calls of a tag that are still to be read, and how many of them count.
#[derive(Clone, Default)]
pub(super) struct Quota {
    pub(super) logged: u64,
    kept: u64,
}

/// Sets how many of YCSB's logged calls count.
pub(super) fn settle(quotas: &mut BTreeMap<String, Quota>) {
    let logged = quotas.clone();
    for (tag, quota) in quotas {
        let (kind, suffix) = tag.strip_suffix(SERVICE).map_or((&tag[..], ""), |it| (it, SERVICE));
        let count = |kind| logged.get(&format!("{kind}{suffix}")).map_or(0, |quota| quota.logged);
        let repeated = match kind {
            "read" | "update" => count(WHOLE),
            // YCSB logs the whole as a success even if a part has failed.
            WHOLE => {
                count(FAILED).min(count(WHOLE).saturating_sub(count("read").min(count("update"))))
            }
            _ => 0,
        };
        quota.kept = quota.logged.saturating_sub(repeated);
    }
}

impl Quota {
    /// The calls of the tag's next histogram that count. Rounding keeps the slowest one.
    pub(super) fn thin(&mut self, calls: &Histogram<u64>) -> anyhow::Result<Histogram<u64>> {
        let part = |count: u64, of: u64, total: u64| {
            u64::try_from(u128::from(count) * u128::from(of) / u128::from(total.max(1)))
        };
        let kept = calls.len() - part(calls.len(), self.logged - self.kept, self.logged)?;
        self.logged -= calls.len();
        self.kept -= kept;
        let mut thinned = histogram();
        let mut seen = 0;
        for step in calls.iter_recorded() {
            seen += step.count_at_value();
            if let count @ 1.. = part(seen, kept, calls.len())? - thinned.len() {
                thinned.record_n(step.value_iterated_to(), count)?;
            }
        }
        Ok(thinned)
    }
}
