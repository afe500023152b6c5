//! Warnings about a run: calls that it lost, and all that differs from the baseline.

use super::not_found::NotFound;
use pinion_types::cold_sort::ColdCollect as _;
use pinion_types::small_map::{SmallMap, SmallSet};
use serde_json::Value;

/// The fields that describe the load in the summaries of all versions.
pub(super) const SETTINGS: [&str; 12] = [
    "interface",
    "route",
    "workload",
    "distribution",
    "records",
    "value_size_bytes",
    "threads",
    "connections",
    "depth",
    "batch",
    "serializable",
    "rate",
];
/// The objects of which every key is compared, each with the words before a key's name.
pub(super) const OBJECTS: [(&str, &str); 3] =
    [("options", ""), ("cluster", CLUSTER), ("machine", "the client's ")];
const CLUSTER: &str = "the cluster's ";
/// Flags that the summaries of earlier versions have only in their command.
const FLAGS: [&str; 5] = ["--one-call", "--across", "--snapshot", "--through-store", "--no-load"];
/// The beginnings of a run's own warnings that its counts do not give.
const CARRIED: [&str; 4] = ["Reads found", "Calls spent", "The client has", "The search"];

/// The warnings of a run that also hold for a comparison or a sum with it.
pub(super) fn carried(summary: &Value) -> Vec<String> {
    let all = summary["warnings"].as_array().into_iter().flatten().filter_map(Value::as_str);
    // Rounds put the name of their only side first.
    let all = all.map(|it| it.trim_start_matches("run: "));
    all.filter(|it| CARRIED.iter().any(|start| it.starts_with(start))).map(Into::into).collect()
}

/// The reasons why the figures of a summary may mislead.
pub(super) fn warnings(summary: &Value, baseline: &Value) -> Vec<String> {
    let count = |name: &str| summary[name].as_u64().filter(|count| *count > 0);
    let shares = NotFound::of(summary).zip(NotFound::of(baseline));
    let confirms = |run: &Value| {
        run["search"].is_object().then(|| run["steps"][0]["confirmation"].is_boolean())
    };
    let searches_differ = confirms(summary).zip(confirms(baseline)).is_some_and(|(a, b)| a != b);
    let is_skewed =
        |run: &Value| matches!(run["distribution"].as_str(), Some("zipfian" | "hotspot"));
    let has_other_keys = is_skewed(summary)
        && is_skewed(baseline)
        && summary["key_choice"] != baseline["key_choice"];
    let other_keys = "the baseline is from a version of pinion that chooses keys differently";
    let mut steps = summary["steps"].as_array().into_iter().flatten().chain([summary]);
    let was_throttled = steps.any(|step| step["processor"]["limit"] == "quota");
    // Rounds do not watch the stores, and know only the setting, such as `500m on 2, none on 1`.
    let quota = summary["cluster"]["processor_quota"].as_str().filter(|quota| {
        summary["in_rounds"] == true && quota.split(' ').any(|word| word.ends_with('m'))
    });
    let own = [
        was_throttled.then(|| "a processor quota limited it".to_owned()),
        quota.map(|it| format!("a processor quota ({it}) may have throttled its stores")),
        count("errors").map(|it| format!("{it} calls failed, and are not among its latencies")),
        // A search overloads the stores on purpose.
        count("missed")
            .filter(|_| summary["search"].is_null())
            .map(|it| format!("it missed its rate, and did not send {it} operations")),
        count("not_found").map(|it| format!("{it} reads found nothing")),
        shares.and_then(|(ours, theirs)| ours.change_from(theirs)),
        count("neighbours").map(|it| format!("other benchmarks used its cluster, {it} at most")),
        (summary["interrupted"] == true).then(|| "it was interrupted".to_owned()),
        (summary["other_value_size_bytes"].as_u64())
            .map(|it| format!("it used existing records of {it} B, not of its --value-size")),
        searches_differ.then(|| "only one search confirmed its rate, which lowers it".to_owned()),
        has_other_keys.then(|| other_keys.to_owned()),
    ];
    let own = own.into_iter().flatten().chain(carried(summary));
    own.chain(between(summary, baseline, "the baseline")).collect()
}

/// A sentence for each property in which a summary differs from another. One further sentence
/// covers the settings of a cluster that only one of them has, as each release adds some.
pub(super) fn between(summary: &Value, other: &Value, other_name: &str) -> Vec<String> {
    let text = |value: Value| if value.is_null() { "not given".into() } else { value.to_string() };
    let mut sentences = Vec::new();
    let mut unknown = Vec::new();
    for (name, [ours, theirs]) in properties([summary, other]) {
        match name.strip_prefix(CLUSTER) {
            _ if ours == theirs => {}
            Some(setting) if ours.is_null() || theirs.is_null() => unknown.push(setting.to_owned()),
            _ => sentences.push(format!(
                "{name} is {}, but {} in {other_name}",
                text(ours),
                text(theirs)
            )),
        }
    }
    if let Some(first) = unknown.first() {
        let count = unknown.len();
        sentences.push(format!(
            "settings that only one cluster reports are not compared: {count}, such as {first}"
        ));
    }
    sentences
}

/// The properties that both summaries can tell, by name.
fn properties(runs: [&Value; 2]) -> SmallMap<String, [Value; 2]> {
    let mut found = SmallMap::new();
    let has = |name: &str| runs.iter().all(|run| !run[name].is_null());
    for setting in SETTINGS.into_iter().filter(|setting| has(setting)) {
        found.insert(setting.to_owned(), runs.map(|run| run[setting].clone()));
    }
    for (object, owner) in OBJECTS.into_iter().filter(|(object, _)| has(object)) {
        let maps = runs.iter().filter_map(|run| run[object].as_object());
        for key in maps.flat_map(serde_json::Map::keys).cold_collect::<SmallSet<_>>() {
            found.insert(format!("{owner}{key}"), runs.map(|run| run[object][key].clone()));
        }
    }
    if !has("options") && has("depth") {
        // Earlier versions keep their depth at any rate.
        let grows = |run: &Value| (run["options"]["depth_grows"] == true).into();
        found.insert("depth_grows".to_owned(), runs.map(grows));
    }
    let list = |run: &Value, name: &str| run[name].as_array().cloned().unwrap_or_default();
    if !has("options") && has("command") {
        for flag in FLAGS {
            let is_given = |run| list(run, "command").contains(&flag.into()).into();
            found.insert(flag.to_owned(), runs.map(is_given));
        }
    }
    if !has("cluster") && has("stores") {
        for key in ["version", "cores"] {
            let values = |run| list(run, "stores").iter().map(|it| it[key].clone()).collect();
            found.insert(format!("each store's {key}"), runs.map(values));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn every_difference_is_named_once() {
        let baseline = json!({
            "batch": 1, "options": { "batch": 1 }, "cluster": { "filesystem": "ext4" },
            "machine": { "kernel": "6" }, "command": [], "stores": [{ "cores": 1 }],
            "serializable": false, "operations": 1000, "not_found": 0,
        });
        assert_eq!(warnings(&baseline, &baseline), [] as [String; 0]);
        assert_eq!(warnings(&json!({ "name": "a log" }), &baseline), [] as [String; 0]);
        for (summary, said) in [
            (json!({ "batch": 2, "options": { "batch": 2 } }), "batch is 2, but 1"),
            (json!({ "options": { "batch": 1, "new": 5 } }), "new is 5, but not given"),
            (json!({ "cluster": { "filesystem": "tmpfs" } }), "filesystem is \"tmpfs\""),
            (json!({ "cluster": { "a": 1, "b": 2 } }), "not compared: 3, such as a"),
            (json!({ "machine": { "kernel": "7" } }), "the client's kernel"),
            (json!({ "serializable": true }), "serializable is true"),
            (json!({ "command": ["--one-call"] }), "--one-call is true"),
            (json!({ "stores": [{ "cores": 2 }] }), "cores is [2], but [1]"),
            (json!({ "operations": 1000, "not_found": 1 }), "1 reads found nothing"),
        ] {
            let found = warnings(&summary, &baseline);
            assert!(found.len() == 1 && found[0].contains(said), "{found:?}");
        }
    }

    #[test]
    fn a_quota_is_named_even_if_both_runs_have_it() {
        let rounds = |quota| json!({ "in_rounds": true, "cluster": { "processor_quota": quota } });
        let run = |limit| json!({ "steps": [{ "processor": { "limit": limit } }] });
        let all = [rounds("none on 2, 500m on 1"), rounds("none"), run("quota"), run("stores")];
        let named = all.map(|it| warnings(&it, &it).concat().contains("a processor quota"));
        assert_eq!(named, [true, false, true, false]);
        let closed = json!({ "processor": { "limit": "quota" } });
        assert_eq!(warnings(&closed, &closed), ["a processor quota limited it"]);
    }

    #[test]
    fn the_same_misses_are_no_change_from_a_version_that_did_not_count_scans() {
        let mut old = json!({ "operations": 1000, "not_found": 250, "reads": 1000 });
        let new = old.clone();
        (old["reads"], old["achieved"]) = (500.into(), json!({ "scan_length": 9 }));
        assert_eq!(warnings(&new, &old), ["250 reads found nothing"]);
    }

    #[test]
    fn the_depth_of_an_earlier_version_did_not_grow() {
        let new = |grows: bool| json!({ "depth": 1, "options": { "depth_grows": grows } });
        let old = json!({ "depth": 1 });
        assert_eq!(warnings(&new(true), &old), ["depth_grows is true, but false in the baseline"]);
        assert_eq!(warnings(&new(false), &old), [] as [String; 0]);
    }
}
