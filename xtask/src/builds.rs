//! Tests of the workspace's builds: which packages a release optimises, and that one build reuses
//! the work of another. docs/decisions/0081-hot-and-cold-crates.md has the reasons.

use crate::shell;
use std::collections::BTreeSet;

fn unoptimised_in_release(manifest: &toml::Value) -> BTreeSet<String> {
    let overrides = manifest["profile"]["release"]["package"].as_table().unwrap();
    let level = |settings: &toml::Value| settings.get("opt-level")?.as_integer();
    let unoptimised = overrides.iter().filter(|(_, settings)| level(settings) == Some(0));
    unoptimised.map(|(name, _)| name.clone()).collect()
}

#[test]
fn a_release_optimises_all_of_our_crates_but_the_command_line_and_dist_that_too() {
    let manifest: toml::Value = toml::from_str(include_str!("../../Cargo.toml")).unwrap();
    let unoptimised = unoptimised_in_release(&manifest);
    let own: Vec<_> = unoptimised.iter().filter(|name| name.starts_with("pinion")).collect();
    assert_eq!(own, ["pinion"]);
    // A handshake runs these.
    for name in ["ring", "rustls", "rustls-webpki", "x509-parser"] {
        assert!(!unoptimised.contains(name), "{name}");
    }
    assert_eq!(manifest["profile"]["dist"]["package"]["pinion"]["opt-level"], 3.into());
}

#[test]
fn the_store_and_the_load_generator_need_neither_each_other_nor_the_command_line() {
    for (package, unused) in [
        ("pinion-store", ["pinion", "pinion-bulk", "pinion-backup"]),
        ("pinion-bulk", ["pinion", "pinion-store", "pinion-shard"]),
    ] {
        let tree = ["tree", "--package", package, "--prefix", "none", "--edges", "normal"];
        let listed = shell::output(&mut shell::cargo(tree)).unwrap();
        let names: Vec<_> = listed.lines().filter_map(|line| line.split(' ').next()).collect();
        assert!(names.contains(&"pinion-console"));
        assert!(!unused.iter().any(|name| names.contains(name)), "{package}: {names:?}");
    }
}

/// The packages of a build, each with its features.
fn with_features(edges: &str, flags: &[&str]) -> BTreeSet<String> {
    let tree = ["tree", "--prefix", "none", "--edges", edges, "--format", "{p} {f}"];
    let listed = shell::output(shell::cargo(tree).args(flags)).unwrap();
    listed.lines().map(|line| line.trim_end_matches(" (*)").to_owned()).collect()
}

#[test]
fn the_benchmarks_give_each_package_the_features_of_the_release_build() {
    let release = with_features("normal,build", &[]);
    let benchmarks = with_features("normal,build,dev", &[]);
    assert!(benchmarks.iter().any(|package| package.starts_with("criterion ")));
    let rebuilt: Vec<_> = release.difference(&benchmarks).collect();
    assert!(rebuilt.is_empty(), "a dev-dependency adds features to {rebuilt:#?}");
}

#[test]
fn the_long_tests_reuse_the_build_of_the_short_ones() {
    let flags = [&["--workspace"], &crate::test::suite::WITHOUT_BENCHMARKS[..]].concat();
    let short = with_features("normal,build,dev", &flags);
    let long = with_features("normal,build,dev", &["--workspace"]);
    let rebuilt: Vec<_> = short.difference(&long).collect();
    assert!(rebuilt.is_empty(), "benches/ adds features to {rebuilt:#?}");
}

#[test]
fn the_full_program_reuses_all_that_the_demo_has_built_below_backups() {
    let demo = with_features("normal", &["--no-default-features", "--features", "commands"]);
    assert!(!demo.iter().any(|it| it.starts_with("age ") || it.starts_with("object_store ")));
    let full = with_features("normal", &[]);
    let rebuilt: Vec<_> = demo.difference(&full).collect();
    let names: Vec<_> = rebuilt.iter().filter_map(|it| it.split(' ').next()).collect();
    assert_eq!(names, ["pinion", "pinion-backup"], "{rebuilt:#?}");
}
