//! `cargo xtask budget`: bounds what a release build has to do.
//!
//! The time of a build follows the bytes of code that it optimises and the number of its packages.
//! Unlike the time, neither depends on the machine's load. The bytes are counted in the build of
//! the tests, which the gate has already, for the packages that a release build optimises.

use crate::{shell, workspace};
use anyhow::{Context as _, Result, ensure};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// Bytes of optimised code in our crates. Before you raise one of these bounds, read
/// docs/decisions/0081-hot-and-cold-crates.md.
const OWN_BYTES_MAX: u64 = 17_525_000;
/// Bytes of optimised code in the dependencies.
const DEPENDENCY_BYTES_MAX: u64 = 5_000_000;
/// Packages that a build of the program compiles, with macros and build scripts.
const PACKAGES_MAX: u64 = 385;
/// A report names so many of the largest packages.
const LARGEST_SHOWN: usize = 8;

/// A package's name and version.
type Package = (String, String);

/// Prints each figure with its bound, and fails if one is over it.
pub(crate) fn run() -> Result<()> {
    let mut is_kept = report("packages", packages("normal,build")?.len() as u64, PACKAGES_MAX);
    let (own, dependencies): (Vec<_>, Vec<_>) =
        optimised_code()?.into_iter().partition(|(_, name)| name.starts_with("pinion"));
    for (what, sizes, bound) in [
        ("bytes of optimised code in our crates", own, OWN_BYTES_MAX),
        ("bytes of optimised code in dependencies", dependencies, DEPENDENCY_BYTES_MAX),
    ] {
        is_kept &= report(what, sizes.iter().map(|(bytes, _)| bytes).sum(), bound);
        for (bytes, name) in sizes.iter().take(LARGEST_SHOWN) {
            println!("{bytes:>12} {name}");
        }
    }
    ensure!(is_kept, "the build is over its budget; xtask/src/budget.rs has the bounds");
    Ok(())
}

/// Returns whether the figure keeps its bound. Other processors have other sizes of code.
fn report(what: &str, figure: u64, bound: u64) -> bool {
    if !cfg!(all(target_arch = "x86_64", target_env = "gnu")) {
        println!("{what}: {figure}; the bounds are for x86-64 with glibc");
        return true;
    }
    println!("{what}: {figure}, of {bound} at most");
    figure <= bound
}

/// The bytes of code of each package that a release build optimises, the largest first.
fn optimised_code() -> Result<Vec<(u64, String)>> {
    let manifest = std::fs::read_to_string(workspace::root().join("Cargo.toml"))?;
    let unoptimised = unoptimised_in_release(&manifest)?;
    let libraries = tested_libraries()?;
    let mut sizes = Vec::new();
    for package in packages("normal,no-proc-macro")? {
        if !unoptimised.contains(&package.0) {
            let library = libraries.get(&package);
            let library = library.with_context(|| format!("the tests lack {package:?}"))?;
            sizes.push((code_bytes(library)?, package.0));
        }
    }
    sizes.sort_by(|left, right| right.cmp(left));
    Ok(sizes)
}

/// The packages that the program reaches by these kinds of dependency.
fn packages(edges: &str) -> Result<BTreeSet<Package>> {
    let tree = ["tree", "--locked", "--package", "pinion", "--prefix", "none", "--edges", edges];
    let listed = shell::output(&mut shell::cargo(tree))?;
    let package = |line: &str| {
        let mut words = line.split(' ');
        Some((words.next()?.to_owned(), words.next()?.strip_prefix('v')?.to_owned()))
    };
    Ok(listed.lines().filter_map(package).collect())
}

fn unoptimised_in_release(manifest: &str) -> Result<BTreeSet<String>> {
    let manifest: toml::Value = toml::from_str(manifest)?;
    let overrides = manifest["profile"]["release"]["package"].as_table();
    let overrides = overrides.context("profile.release.package is no table")?;
    let level = |settings: &toml::Value| settings.get("opt-level")?.as_integer();
    let unoptimised = overrides.iter().filter(|(_, settings)| level(settings) == Some(0));
    Ok(unoptimised.map(|(name, _)| name.clone()).collect())
}

/// Builds the tests, and returns each package's library.
fn tested_libraries() -> Result<BTreeMap<Package, PathBuf>> {
    let mut cargo = workspace::cargo_test();
    cargo.args(["--no-run", "--message-format=json", "--profile", workspace::TESTED_PROFILE]);
    let mut libraries = BTreeMap::new();
    for line in shell::output(&mut cargo)?.lines() {
        let artifact: Value = serde_json::from_str(line)?;
        let Some((package, path)) = library(&artifact) else { continue };
        // A macro or a build script may have its own copy, which is not optimised.
        if artifact["profile"]["opt_level"] != "0" || !libraries.contains_key(&package) {
            libraries.insert(package, path);
        }
    }
    Ok(libraries)
}

fn library(artifact: &Value) -> Option<(Package, PathBuf)> {
    let mut files = artifact["filenames"].as_array()?.iter().filter_map(Value::as_str);
    let path = files.find(|file| Path::new(file).extension().is_some_and(|it| it == "rlib"))?;
    Some((package_of(artifact["package_id"].as_str()?)?, path.into()))
}

/// Reads `SOURCE#NAME@VERSION`, or `SOURCE/NAME#VERSION`.
fn package_of(id: &str) -> Option<Package> {
    let (source, fragment) = id.rsplit_once('#')?;
    let (name, version) = match fragment.split_once('@') {
        Some(named) => named,
        None => (source.rsplit('/').next()?, fragment),
    };
    Some((name.to_owned(), version.to_owned()))
}

/// The bytes of machine code in a library, with that of the C code which it bundles.
fn code_bytes(library: &Path) -> Result<u64> {
    let sections = shell::output(shell::command("size", ["-A"]).arg(library))?;
    let code = sections.lines().filter(|line| line.starts_with(".text"));
    let bytes = |line: &str| line.split_whitespace().nth(1)?.parse::<u64>().ok();
    code.map(bytes).sum::<Option<u64>>().context("`size` printed a section without its size")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_package_id_names_the_package_or_its_folder() {
        for id in ["registry+https://example.org/index#a-b@1.2.3", "path+file:///x/a-b#1.2.3"] {
            assert_eq!(package_of(id), Some(("a-b".to_owned(), "1.2.3".to_owned())));
        }
    }

    #[test]
    fn a_release_optimises_all_of_our_crates_but_the_command_line_and_dist_that_too() {
        let manifest = include_str!("../../Cargo.toml");
        let unoptimised = unoptimised_in_release(manifest).unwrap();
        let own: Vec<_> = unoptimised.iter().filter(|name| name.starts_with("pinion")).collect();
        assert_eq!(own, ["pinion"]);
        // A handshake runs these.
        for name in ["ring", "rustls", "rustls-webpki", "x509-parser"] {
            assert!(!unoptimised.contains(name), "{name}");
        }
        let manifest: toml::Value = toml::from_str(manifest).unwrap();
        assert_eq!(manifest["profile"]["dist"]["package"]["pinion"]["opt-level"], 3.into());
    }

    #[test]
    fn the_store_and_the_load_generator_need_neither_each_other_nor_the_command_line() {
        for (package, unused) in [
            ("pinion-store", ["pinion", "pinion-load", "pinion-backup"]),
            ("pinion-load", ["pinion", "pinion-store", "pinion-shard"]),
        ] {
            let tree = ["tree", "--package", package, "--prefix", "none", "--edges", "normal"];
            let listed = shell::output(&mut shell::cargo(tree)).unwrap();
            let names: Vec<_> = listed.lines().filter_map(|line| line.split(' ').next()).collect();
            assert!(names.contains(&"pinion-common"));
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
}
