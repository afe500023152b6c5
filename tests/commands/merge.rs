//! `pinion cluster merge` and `move-core` on a real store.

use super::cluster::{cluster, region};
use super::process::{Server, assert_refused, scratch, text};

#[test]
fn regions_merge_and_change_cores_and_what_is_refused_changes_nothing() {
    let home = scratch();
    let directory = home.path().join("store");
    let server = Server::start(&directory, &["--cores", "2"]);
    let ask = |command: &str| {
        let output = cluster(&server, command);
        assert!(output.status.success(), "{command}: {}", text(&output.stderr));
        text(&output.stdout)
    };
    for key in ["a", "d"] {
        assert!(server.raw(&["put", key, key]).status.success());
    }
    ask("split c e");
    ask("rules set apart --raw --prefix p --replicas 1");
    let listed = || -> Vec<serde_json::Value> {
        ask("regions --output json").lines().map(|line| line.parse().unwrap()).collect()
    };
    let ids = || listed().iter().map(|region| region["id"].to_string()).collect::<Vec<_>>();
    let before = ids();
    let [system, first, second, third, ruled, last, txn] = &before[..] else {
        panic!("{before:?}")
    };
    for (command, said) in [
        (format!("merge {first} {third}"), "are not neighbours"),
        (format!("merge {first} {first}"), "are not neighbours"),
        (format!("merge {first} {system}"), "is the system region"),
        (format!("merge {txn} {last}"), "has transactional keys"),
        (format!("merge {third} {ruled} --dry-run"), "different placement rules"),
        (format!("merge {first} 999"), "region 999"),
        (format!("move-core {first} 1 2"), "store 1 has no core 2"),
        (format!("move-core {first} 7 0"), "store 7"),
        (format!("move-core {system} 1 1"), "is the system region"),
        ("move-core 999 1 0".to_owned(), "no replica of region 999"),
    ] {
        assert_refused(&cluster(&server, &command), 3, &[said]);
    }
    ask(&format!("merge {first} {second} --dry-run"));
    assert_eq!(ids(), before);
    for (id, key, core) in [(first, "a", 1), (second, "d", 0)] {
        ask(&format!("move-core {id} 1 {core}"));
        assert_eq!(region(&server, key)["core"], core);
    }
    ask(&format!("merge {second} {first}"));
    ask(&format!("merge {first} {third}"));
    drop(server);
    let server = Server::start(&directory, &["--cores", "1"]);
    assert_eq!(region(&server, "o")["id"].to_string(), *first);
    assert_eq!(text(&server.raw(&["scan"]).stdout), "a\ta\nd\td\n");
}
