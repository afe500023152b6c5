//! A store's build for another system than Linux must end with one message, and no compiler error.

use crate::{shell, workspace};
use std::process::Command;

#[test]
fn the_build_script_refuses_other_systems_and_names_a_section_of_the_manual() {
    let folder = tempfile::tempdir().unwrap();
    let script = folder.path().join("script");
    let mut rustc = shell::command("rustc", ["--edition=2024", "base/runtime/build.rs", "-o"]);
    shell::quietly(rustc.arg(&script).current_dir(workspace::root())).unwrap();
    let build = |system, feature| {
        shell::output(Command::new(&script).env("CARGO_CFG_TARGET_OS", system).env(feature, "1"))
    };
    let run = |system| build(system, "CARGO_FEATURE_STORE");
    let of_client = build("macos", "CARGO_FEATURE_GLOMMIO").unwrap();
    assert!(!of_client.contains("cargo::error") && !of_client.contains("cargo::rustc-cfg"));
    assert!(!run("linux").unwrap().contains("cargo::error"));
    let manual = std::fs::read_to_string(workspace::root().join("docs/install.md")).unwrap();
    for system in ["macos", "windows", "freebsd"] {
        let printed = run(system).unwrap();
        assert_eq!(printed.matches("cargo::error=").count(), 1, "{printed}");
        let section = printed.split('"').nth(1).unwrap();
        assert!(manual.contains(&format!("\n## {section}\n")), "{section}");
    }
}

#[test]
fn only_a_build_for_linux_compiles_the_crates_for_io_uring() {
    for (target, is_linux) in [("x86_64-unknown-linux-gnu", true), ("aarch64-apple-darwin", false)]
    {
        let tree = ["tree", "--package", "pinion-runtime", "--target", target];
        let listed = shell::output(&mut shell::cargo(tree)).unwrap();
        for name in ["glommio-ng v", "io-uring v"] {
            assert_eq!(listed.contains(name), is_linux, "{name} for {target}");
        }
    }
}
