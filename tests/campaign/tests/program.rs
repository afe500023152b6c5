//! The program as `cargo xtask campaign` starts it.

use std::process::{Command, Output};

pinion_harness::supervise_tests!();

fn run(arguments: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_pinion-campaign")).args(arguments).output().unwrap()
}

#[test]
fn it_explains_its_options_and_refuses_others() {
    let help = run(&["--help"]);
    let text = String::from_utf8_lossy(&help.stdout).into_owned();
    assert!(help.status.success() && text.contains("--trouble-max"), "{text}");
    let refused = run(&["--server", "pinion", "--seconds", "soon"]);
    let text = String::from_utf8_lossy(&refused.stderr).into_owned();
    assert!(refused.status.code() == Some(2) && text.contains("soon"), "{text}");
}
