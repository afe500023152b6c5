//! `pinion man`.

use super::process::{run, scratch, text};

#[test]
fn the_manual_page_is_printed_and_each_command_gets_its_own() {
    assert!(text(&run(&["man"]).stdout).contains(".TH pinion 1"));
    let home = scratch();
    let written = run(&["man", "--directory", home.path().to_str().unwrap()]);
    assert!(written.status.success(), "{}", text(&written.stderr));
    let page = std::fs::read_to_string(home.path().join("pinion-server.1")).unwrap();
    assert!(page.contains(r"\-\-data\-dir"), "{page}");
}
