//! An operator's commands on a secure cluster, with the right identity and with a wrong one.

use super::{Home, wait_for};
use crate::process::{PINION, assert_refused, text};
use serde_json::Value;
use std::process::Command;

#[test]
fn a_secure_cluster_goes_on_without_its_majority() {
    let (home, first) = Home::secure();
    let tokens = home.done("token create --join --count 2 --certs admin");
    let join = |(name, token)| home.start(name, &["--join", &first.address, "--join-token", token]);
    let others: Vec<_> = ["s2", "s3"].into_iter().zip(tokens.lines()).map(join).collect();
    home.done("user add app --write app/ --certs admin");
    home.done("cert client app --out app --certs admin");
    home.soon_done("raw put app/1 plum --certs app");
    home.done("cluster status --wait --timeout 60s --certs admin");
    drop(others);
    home.done("cluster recover --lost 2,3 --yes --timeout 60s --certs admin");
    assert_eq!(home.done("raw get app/1 --timeout 60s --certs app").trim(), "plum");
}

#[test]
fn a_missing_right_is_not_reported_as_an_outage() {
    let (home, _store) = Home::secure();
    home.done("user add app --write app/ --certs admin");
    home.done("cert client app --out app --certs admin");
    home.done("cert monitor probe --out probe --valid-for 10d --certs admin");
    home.refused("cluster recover --certs probe", &["permission denied"]);
    for line in ["cluster status --certs app", "top --once --certs app"] {
        home.refused(line, &["user app may not", "the role monitor"]);
    }
    let export = home.attempt("export txn - --prefix app/ --format tsv --certs app");
    assert!(export.status.success() && !text(&export.stderr).contains("warning"), "{export:?}");
    let status = home.done("cluster status --wait --timeout 60s --certs probe");
    assert!(status.contains("warning: your certificate expires"), "{status}");

    home.done("raw put other 1 --certs admin");
    wait_for(|| {
        let regions = home.done("cluster regions --output json --certs admin");
        let raw: Value = regions.lines().nth(1).unwrap().parse().unwrap();
        raw["approximate_keys"].as_u64().unwrap() > 0
    });
    let region: Value = home.done("cluster regions --output json --certs app").parse().unwrap();
    assert_eq!(region["approximate_keys"], 0, "{region}");
}

#[test]
fn a_users_token_in_the_environment_is_not_for_new_stores() {
    let (home, first) = Home::secure();
    home.done("user add ada --write a --certs admin");
    home.done("token create ada --out ada --certs admin");
    let token = home.done("token create --join --certs admin");
    let mut second = home.server("s2", &["--join", &first.address, "--join-token", &token]);
    second.env("PINION_CERTS", "ada");
    let _second = crate::process::Server::begin(second);
    assert!(home.read("ada/tls.key").is_empty() && !home.read("s2/certs/tls.key").is_empty());

    let line = "bench raw --workload load --records 10 --reports none --timeout 60s";
    let mut bench = Command::new(PINION);
    bench.args(line.split(' ')).current_dir(home.path()).env("TMPDIR", home.path());
    bench.env("PINION_CERTS", "ada");
    assert_refused(&bench.env("PINION_TOKEN", home.read("ada/token")).output().unwrap(), 0, &[]);
}

#[test]
fn a_store_without_its_majority_does_not_call_a_join_token_unknown() {
    let (home, first) = Home::secure();
    let tokens = home.done("token create --join --count 3 --certs admin");
    let join = |(name, token)| home.start(name, &["--join", &first.address, "--join-token", token]);
    let others: Vec<_> = ["s2", "s3"].into_iter().zip(tokens.lines()).map(join).collect();
    home.done("cluster status --wait --timeout 60s --certs admin");
    drop((others, first));
    let alone = home.start("s1", &[]);
    let joins = ["--join", &alone.address, "--join-token", tokens.lines().last().unwrap()];
    let refused = home.server("s4", &joins).output().unwrap();
    assert_refused(&refused, 3, &["cannot check the token now", "a majority"]);
}

#[test]
fn only_an_administrator_gives_up_a_table_and_that_is_audited() {
    let (mut home, store) = Home::secure();
    let settings = home.path().join("small.toml");
    std::fs::write(&settings, "[tree]\nmemtable_size = \"64K\"\n").unwrap();
    let restart = |home: &mut Home| {
        let store = home.start("s1", &["--config", settings.to_str().unwrap()]);
        home.address.clone_from(&store.address);
        store
    };
    home.done("cert monitor probe --out probe --certs admin");
    home.done(&format!("raw put key {} --certs admin", "x".repeat(100_000)));
    drop(store);
    let (store, table) = (restart(&mut home), home.path().join("s1/regions/3/0000000000.sst"));
    home.soon_done("raw get key --certs admin");
    wait_for(|| table.exists());
    assert!(store.stop().success());
    std::fs::remove_file(table).unwrap();
    let _store = restart(&mut home);
    home.refused("cluster recover --damaged --yes --certs probe", &["permission denied"]);
    assert!(home.done("cluster recover --damaged --yes --certs admin").contains("given up"));
    wait_for(|| home.read("s1/audit.log").contains("Mend Finish in region 3"));
}
