//! `pinion user limit` and `pinion quota`, and what backups and salvages keep of both.

use super::Home;
use crate::process::{Server, assert_refused, text};
use serde_json::{Value, json};
use std::fs;

impl Home {
    #[track_caller]
    fn first_object(&self, line: &str) -> Value {
        self.done(&format!("{line} --output json")).lines().next().unwrap().parse().unwrap()
    }

    /// What a command that succeeds says on standard error.
    #[track_caller]
    fn notes(&self, line: &str) -> String {
        let output = self.attempt(line);
        assert!(output.status.success(), "{line}: {}", text(&output.stderr));
        text(&output.stderr)
    }
}

#[test]
fn a_limit_is_shown_kept_and_restored_with_its_user() {
    let (mut home, _store) = Home::secure();
    home.done("user add app --write app/ --certs admin");
    home.done("cert client app --out app --certs admin");
    let shown = home.done("user limit app --calls 1.5k --bytes 2M --low-priority --certs admin");
    assert!(shown.contains("1500 calls/s, 2.00 MiB/s, low priority"), "{shown}");
    let limit = json!({
        "calls_per_second": 1500, "bytes_per_second": 2 << 20, "low_priority": true, "applies": true
    });
    super::wait_for(|| home.first_object("user whoami --certs app")["limit"] == limit);
    home.refused("user limit app --calls 0 --certs admin", &["a limit of 0 is not allowed"]);
    home.refused("user limit nobody --calls 5 --certs admin", &["there is no user nobody"]);
    for line in ["user limit app", "user limit app --remove --calls 5", "user limit app --calls x"]
    {
        assert_refused(&home.attempt(line), 2, &["--calls"]);
    }
    let notes = home.notes("user set app --role app --role admin --certs admin");
    assert!(notes.contains("does not apply while app is an administrator"), "{notes}");
    home.refused("user limit app --calls 5 --certs admin", &["no limit applies"]);
    home.done("backup create b --certs admin");
    home.done("user limit app --remove --certs admin");
    assert_eq!(home.first_object("user list --certs admin")["limit"], Value::Null);

    let new = Server::start(&home.path().join("new"), &[]);
    home.address.clone_from(&new.address);
    home.done("restore b");
    assert_eq!(home.first_object("user list")["limit"]["applies"], false);
    assert_eq!(home.first_object("user set app --role app")["limit"], limit);
}

#[test]
fn an_exceeded_quota_of_a_plain_store_survives_a_restore_and_a_salvage() {
    let mut home = Home::new();
    let start = |home: &mut Home, directory| {
        let store = Server::start(&home.path().join(directory), &[]);
        home.address.clone_from(&store.address);
        store
    };
    let is_kept = |home: &Home| {
        let listed = home.first_object("quota list");
        assert_eq!([&listed["prefix"], &listed["bytes_max"]], [&json!("shop/"), &json!(10)]);
        assert_eq!(listed["exceeded"], true, "{listed}");
        assert_eq!(home.done("raw get shop/1").trim().len(), 5000);
    };
    let old = start(&mut home, "old");
    home.done(&format!("raw put shop/1 {}", "x".repeat(5000)));
    assert_refused(&home.attempt("quota set shop --size 1G"), 2, &["give --prefix"]);
    assert_eq!(home.notes("quota set shop --prefix shop/ --size 1G"), "");
    assert!(home.notes("quota set shop --size 10").contains("warning: the keys take about"));
    home.refused("quota set other --prefix shop/ --size 1G", &["the quota shop has the same"]);
    assert!(home.notes("quota set all --prefix= --size 1T").contains("overlaps with that of shop"));
    assert_eq!(home.done("quota remove all"), "removed quota all\n");
    home.done("backup create b");
    drop(old);

    let _new = start(&mut home, "new");
    assert_eq!(home.notes("restore b"), "");
    is_kept(&home);
    home.done("quota set shop --size 1G");
    home.refused("restore b --continue", &["the quota \"shop\"", "--no-settings"]);
    home.done("restore b --continue --no-settings");
    assert_eq!(home.first_object("quota list")["bytes_max"], 1 << 30);

    // Without this file, a salvage takes users as a sign of TLS.
    fs::remove_file(home.path().join("old/PINION")).unwrap();
    assert!(!home.done("salvage old saved").contains("users"));
    let _saved = start(&mut home, "saved");
    is_kept(&home);
}
