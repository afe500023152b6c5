//! Benchmarks of the transactions that a file describes.

use super::ReportBed;
use crate::process::{assert_refused, text};
use serde_json::Value;

/// The names mean something to the readers of other tools' logs.
const FILE: &str = r#"
[sets]
account = { records = 4, value_size = 10 }
line = { within = "account", records = 3 }
ledger = { records = 0 }
total = { records = 1 }

[transactions.Pay-rt]
share = 60
steps = [
  { read = ["account", "account.to"] },
  { put = "account" },
  { check = "account.to" },
  { insert = ["ledger", "line"] },
  { add = "total", amount = 1_000_000 },
]

[transactions.co-fixed]
share = 40
serializable = true
steps = [{ lock = "account" }, { scan = "line", limit = 5 }, { delete = "line" }]
"#;
const RUN: &str = "bench txn --workload-file w.toml --connections 6 --timeout 60s";

fn count(summary: &Value, kind: &str, what: &str) -> u64 {
    summary["transactions"][kind][what].as_u64().unwrap_or_else(|| panic!("{summary}"))
}

fn bed() -> ReportBed {
    let bed = ReportBed::new();
    bed.write("w.toml", FILE);
    bed
}

#[test]
fn the_commits_of_each_kind_are_those_that_the_store_has() {
    let bed = bed();
    for (flag, route) in [("--threads 2", "direct"), ("--through-store", "through-store")] {
        let summary =
            bed.json(&format!("{RUN} {flag} --operations 60 --keep --key-prefix {route}/"));
        let [paid, others] = ["Pay-rt", "co-fixed"].map(|kind| count(&summary, kind, "commits"));
        assert_eq!((paid + others, &summary["route"]), (60, &route.into()));
        assert_eq!(summary["latency_us"]["Pay-rt"]["calls"], paid);
        let retries = count(&summary, "Pay-rt", "retries") + count(&summary, "co-fixed", "retries");
        assert!(retries > 0 && summary["retries"] == retries, "{summary}");
        let pairs = bed.pairs("txn");
        let mut own = pairs.iter().filter(|pair| pair.starts_with(route));
        assert_eq!(own.clone().filter(|pair| pair.contains("/ledger/n")).count() as u64, paid);
        let total = own.find_map(|pair| pair.split_once("/total/0\t")).unwrap().1;
        assert_eq!(total.parse::<u64>().unwrap() / 1_000_000, paid);
    }
}

#[test]
fn a_run_removes_its_own_keys_and_leaves_those_of_earlier_runs() {
    let bed = bed();
    bed.write("w.toml", &FILE.replace("delete = ", "read = "));
    let keys = || -> Vec<String> {
        bed.pairs("txn").iter().filter_map(|pair| pair.split('\t').next()).map(Into::into).collect()
    };
    for more in ["", " --through-store", " --no-load"] {
        bed.json(&format!("{RUN} --operations 20{more}"));
        assert_eq!(keys(), [] as [String; 0], "{more}");
    }
    bed.json(&format!("{RUN} --workload load"));
    assert_eq!(keys().len(), 17);
    bed.json(&format!("{RUN} --operations 20 --keep"));
    let before = keys();
    bed.json(&format!("{RUN} --operations 20 --through-store"));
    assert!(before.len() > 17 && keys() == before);
}

#[test]
fn transactions_that_fail_are_the_aborts_of_their_kind() {
    let bed = bed();
    bed.json(&format!("{RUN} --workload load"));
    let pairs = bed.pairs("txn");
    let total = pairs.last().unwrap().split('\t').next().unwrap();
    assert_refused(&bed.command(&format!("txn put {total} text")).output().unwrap(), 0, &[]);
    for more in ["", " --through-store"] {
        let done = bed.command(&format!("{RUN} --operations 20{more}")).output().unwrap();
        assert_refused(&done, 3, &["calls failed"]);
        let summary = super::first_line(&done);
        assert_eq!(count(&summary, "Pay-rt", "commits") + count(&summary, "co-fixed", "aborts"), 0);
        assert_eq!(
            count(&summary, "Pay-rt", "aborts") + count(&summary, "co-fixed", "commits"),
            20
        );
    }
}

#[test]
fn runs_rounds_and_comparisons_show_each_kind_and_the_route() {
    let bed = bed();
    let plain = |words: &str| {
        let done = bed.command(&format!("{words} --output plain")).output().unwrap();
        assert_refused(&done, 0, &[]);
        text(&done.stdout) + &text(&done.stderr)
    };
    let one = plain(&format!("{RUN} --operations 30 --name one"));
    let two = plain(&format!("{RUN} --rounds 2 --duration 400ms --through-store --name two"));
    let both = plain("report one two --fail-if pay-rt.max>100s");
    for (said, route) in
        [(one, "route: to the leaders"), (two, "route: through one"), (both, "route is \"through")]
    {
        let table = said.split_once("per commit  aborts\n").unwrap_or_else(|| panic!("{said}")).1;
        assert!(table.starts_with("Pay-rt ") && table.contains("\nco-fixed "), "{said}");
        assert!(said.contains(route), "{said}");
    }
    let rounds = bed.json("report two");
    assert_eq!(rounds["latency_us"]["Pay-rt"]["calls"], count(&rounds, "Pay-rt", "commits"));
}
