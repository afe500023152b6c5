//! What the cores have counted, as the text that Prometheus reads.
//!
//! Times of all cores are added up, since a call does not care which core answers it; other figures
//! of a core have a label with its number. Format:
//! <https://prometheus.io/docs/instrumenting/exposition_formats/#text-based-format>.

use pinion_capnp::admin::GcHolder;
use pinion_console::text;
use pinion_security::QuotaUse;
use pinion_shard::{Measured, Sample, bucket_ends};
use pinion_types::small_map::SmallMap;
use pinion_types::{CoreId, StoreId};
use std::fmt::Write as _;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// All names begin so.
const PREFIX: &str = "pinion_";

/// The latest samples of a core.
pub(super) struct CoreSamples<'a> {
    pub(super) core: CoreId,
    /// Whether the core has answered in time. If not, the samples are from its last answer.
    pub(super) is_up: bool,
    pub(super) samples: &'a [Sample],
}

/// One metric's name, type, explanation and lines.
struct Family {
    help: &'static str,
    kind: &'static str,
    lines: String,
}

/// The samples of a store as a whole and of its cores, and the counters of its process.
pub(super) fn text<'a>(
    store: StoreId,
    of_store: &'a [Sample],
    cores: impl IntoIterator<Item = CoreSamples<'a>>,
) -> String {
    let mut families: SmallMap<String, Family> = SmallMap::new();
    let mut add = |name: &str, help, kind, line: &str| {
        let name = format!("{PREFIX}{name}");
        let family =
            families.entry(name).or_insert_with(|| Family { help, kind, lines: String::new() });
        family.lines.push_str(line);
    };
    let version = env!("CARGO_PKG_VERSION");
    let info = format!("{PREFIX}store_info{{store=\"{store}\",version=\"{version}\"}} 1\n");
    add("store_info", "The store's id and the program's version", "gauge", &info);
    for (name, help, value) in throttling() {
        add(name, help, "counter", &format!("{PREFIX}{name} {value}\n"));
    }
    let mut groups = vec![(None, of_store)];
    for CoreSamples { core, is_up, samples } in cores {
        let up = format!("{PREFIX}core_up{{core=\"{core}\"}} {}\n", u8::from(is_up));
        add("core_up", "1 if the core answers within a second", "gauge", &up);
        groups.push((Some(core), samples));
    }
    let mut times: SmallMap<_, (Vec<u64>, Duration)> = SmallMap::new();
    for (core, samples) in groups {
        for Sample { name, help, label, value } in samples {
            let labels = labels(core, *label);
            match value {
                Measured::Count(count) => {
                    let line = format!("{PREFIX}{name}{labels} {count}\n");
                    add(name, help, "counter", &line);
                }
                Measured::Level(level) => {
                    let line = format!("{PREFIX}{name}{labels} {level}\n");
                    add(name, help, "gauge", &line);
                }
                Measured::Times { counts, sum } => {
                    let all = times.entry((*name, *help, *label)).or_default();
                    all.0.resize(counts.len(), 0);
                    all.0.iter_mut().zip(counts).for_each(|(all, count)| *all += count);
                    all.1 += *sum;
                }
            }
        }
    }
    for ((name, help, label), (counts, sum)) in &times {
        add(name, help, "histogram", &histogram(name, *label, counts, *sum));
    }
    let mut text = String::new();
    for (name, Family { help, kind, lines }) in families {
        let _ = write!(text, "# HELP {name} {help}\n# TYPE {name} {kind}\n{lines}");
    }
    text
}

/// The gauges of the quotas. Only the store that runs the coordinator has series of them.
pub(super) fn quota_text(quotas: &[QuotaUse]) -> String {
    let mut text = String::new();
    let mut add = |name: &str, help: &str, value: fn(&QuotaUse) -> u64| {
        let _ = write!(text, "# HELP {PREFIX}{name} {help}\n# TYPE {PREFIX}{name} gauge\n");
        for quota in quotas {
            let _ = writeln!(text, "{PREFIX}{name}{{quota=\"{}\"}} {}", quota.name, value(quota));
        }
    };
    add("quota_size_bytes", "Space that a quota allows", |it| it.quota.bytes_max);
    add("quota_used_bytes", "Estimate of the space under a quota's prefix", |it| it.bytes);
    text
}

/// The ages of the oldest holders of the safe point. Only the store that runs the coordinator has
/// series of them.
pub(super) fn gc_holder_text(holders: &[GcHolder]) -> String {
    let name = format!("{PREFIX}gc_holder_age_seconds");
    let help = "Age of the timestamp that a barrier or a user keeps, for the 8 oldest";
    let mut lines = format!("# HELP {name} {help}\n# TYPE {name} gauge\n");
    for GcHolder { kind, owner, age, .. } in holders {
        // An owner is any text. Backslashes are doubled first, so that two owners stay different.
        let owner = text::name(&owner.replace('\\', r"\\"));
        let owner = owner.replace('\\', r"\\").replace('"', "\\\"");
        let seconds = age.as_secs_f64();
        let _ = writeln!(lines, "{name}{{kind=\"{kind}\",owner=\"{owner}\"}} {seconds}");
    }
    lines
}

/// The name, explanation and value of each counter of the CPU quota. Without a quota they are 0.
fn throttling() -> [(&'static str, &'static str, String); 2] {
    static PERIODS: AtomicU64 = AtomicU64::new(0);
    static MICROS: AtomicU64 = AtomicU64::new(0);
    // A counter must not fall if its file cannot be opened for a moment.
    let highest = |seen: &AtomicU64, now| seen.fetch_max(now, Ordering::Relaxed).max(now);
    let now = pinion_runtime::resources::throttling();
    let micros = highest(&MICROS, now.time.as_micros().try_into().unwrap_or(u64::MAX));
    [
        (
            "cpu_throttled_periods_total",
            "Periods in which the store's control groups have used up a CPU quota",
            highest(&PERIODS, now.periods).to_string(),
        ),
        (
            "cpu_throttled_seconds_total",
            "Time for which a CPU quota has stopped those groups, added up over the CPUs",
            Duration::from_micros(micros).as_secs_f64().to_string(),
        ),
    ]
}

/// The labels of a series in their braces, if it has any.
fn labels(core: Option<CoreId>, label: Option<(&str, &str)>) -> String {
    let core = core.map(|core| format!("core=\"{core}\""));
    let label = label.map(|(name, value)| format!("{name}=\"{value}\""));
    let all: Vec<_> = core.into_iter().chain(label).collect();
    if all.is_empty() { String::new() } else { format!("{{{}}}", all.join(",")) }
}

/// The lines of one histogram: each bucket counts those before it, too.
fn histogram(name: &str, label: Option<(&str, &str)>, counts: &[u64], sum: Duration) -> String {
    let braced = labels(None, label);
    let label = label.map_or_default(|(name, value)| format!("{name}=\"{value}\","));
    let (mut text, mut total) = (String::new(), 0);
    let ends = bucket_ends().map(|end| end.as_secs_f64().to_string()).chain(["+Inf".to_owned()]);
    for (count, end) in counts.iter().zip(ends) {
        total += count;
        let _ = writeln!(text, "{PREFIX}{name}_bucket{{{label}le=\"{end}\"}} {total}");
    }
    let _ = writeln!(text, "{PREFIX}{name}_sum{braced} {}", sum.as_secs_f64());
    let _ = writeln!(text, "{PREFIX}{name}_count{braced} {total}");
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_histogram_needs_no_label() {
        let text = histogram("txn_seconds", None, &[2], Duration::from_secs(1));
        let expected = "pinion_txn_seconds_bucket{le=\"0.000016384\"} 2\n\
                        pinion_txn_seconds_sum 1\npinion_txn_seconds_count 2\n";
        assert_eq!(text, expected);
    }

    #[test]
    fn an_owner_cannot_end_its_label_or_its_line() {
        let mut holder = GcHolder::default();
        holder.kind = "barrier".to_owned();
        holder.owner = "a\"} 1\nb".to_owned();
        let line = r#"pinion_gc_holder_age_seconds{kind="barrier",owner="a\"} 1\\x0ab"} 0"#;
        assert_eq!(gc_holder_text(&[holder]).lines().last(), Some(line));
    }

    #[test]
    fn times_of_all_cores_are_added_up_and_other_figures_are_not() {
        let times = |count| {
            let mut counts = vec![0; bucket_ends().count() + 1];
            counts[0] = count;
            Measured::Times { counts, sum: Duration::from_millis(count) }
        };
        let samples = |count| {
            let label = Some(("call", "raw_get"));
            vec![
                Sample { name: "call_seconds", help: "h", label, value: times(count) },
                Sample { name: "regions", help: "h", label: None, value: Measured::Level(2.0) },
            ]
        };
        let samples = [samples(1), samples(0), samples(2)];
        let cores = samples.iter().zip(0..).map(|(samples, core)| CoreSamples {
            core: CoreId(core),
            is_up: core != 2,
            samples,
        });
        let stores =
            [Sample { name: "stores", help: "h", label: None, value: Measured::Level(3.0) }];
        let text = text(StoreId(7), &stores, cores);
        for line in [
            "pinion_stores 3",
            "# TYPE pinion_call_seconds histogram",
            "pinion_call_seconds_bucket{call=\"raw_get\",le=\"0.000016384\"} 3",
            "pinion_call_seconds_bucket{call=\"raw_get\",le=\"+Inf\"} 3",
            "pinion_call_seconds_sum{call=\"raw_get\"} 0.003",
            "pinion_regions{core=\"1\"} 2",
            "pinion_core_up{core=\"2\"} 0",
            concat!("pinion_store_info{store=\"7\",version=\"", env!("CARGO_PKG_VERSION"), "\"} 1"),
        ] {
            assert!(text.lines().any(|there| there == line), "{line} is not in\n{text}");
        }
    }
}
