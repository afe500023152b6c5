//! Leases and locks of a user with a prefix.

use super::Home;
use crate::process::{PINION, text};

#[test]
fn a_user_with_a_prefix_has_locks_and_leases_that_a_backup_keeps() {
    let (home, _store) = Home::secure();
    home.done("user add app --write app/ --certs admin");
    home.done("cert client app --out app --certs admin");
    home.soon_done("lock app/leader --certs app -- true");
    std::os::unix::fs::symlink(PINION, home.path().join("pinion")).unwrap();
    let elect = "lock app/leader --value me --certs app -- ./pinion txn get app/leader --certs app";
    assert_eq!(home.done(elect), "me\n");
    let [own, foreign] = ["app", "admin"]
        .map(|user| home.done(&format!("lease grant 1h --certs {user}")).trim().to_owned());
    home.refused(&format!("lease revoke {foreign} --certs app"), &["another user's"]);
    home.refused("lock other --certs app -- true", &["may not"]);
    home.done(&format!("txn put app/a 1 --lease {own} --certs app"));
    let leader = home.done("lease leader app/a --certs app");
    home.done(&format!("lease proclaim {own} app/a 2 --certs app"));
    assert_eq!(home.done("lease leader app/a --certs app"), leader.replace("\t1", "\t2"));
    assert!(home.done("lease show --key app/a --certs app").starts_with(&own));
    assert!(home.done("export txn t.csv --prefix app/ --certs app").contains("1 leased key"));
    // A user may not read the stores' clocks, and takes the time from a timestamp.
    home.done("raw put app/session 1 --ttl 1h --certs app");
    home.done("export raw r.csv --prefix app/ --certs app");
    home.done("raw delete app/session --certs app");
    home.done("import raw r.csv --certs app");
    let ttl_ms: u64 = home.done("raw ttl app/session --certs app").trim().parse().unwrap();
    assert!(ttl_ms.abs_diff(3_600_000) < 600_000, "{ttl_ms}");
    home.done("raw delete app/session --certs app");
    std::fs::write(home.path().join("a.tsv"), "a\t1\n").unwrap();
    home.refused("raw batch-put a.tsv --per-region --certs app", &["are not written"]);
    for keys in ["raw", "txn"] {
        let said = text(&home.attempt(&format!("{keys} delete-range a z --certs app")).stderr);
        assert!(said.contains("may not") && !said.contains("in part"), "{said}");
    }
    home.done("backup create b --certs admin");
    home.done(&format!("lease revoke {own} --certs app"));
    home.done("restore b --certs admin");
    assert!(home.done(&format!("lease show {own} --certs app")).ends_with("\tapp\napp/a\n"));
}

#[test]
fn the_export_of_a_user_with_a_prefix_leaves_out_the_leased_keys_of_others() {
    let (home, _store) = Home::secure();
    home.done("user add reader --read app/ --certs admin");
    home.done("cert client reader --out reader --certs admin");
    let lease = home.done("lease grant 1h --certs admin").trim().to_owned();
    for key in ["app/detached", "app/lock", "other/lock"] {
        home.done(&format!("txn put {key} 1 --lease {lease} --certs admin"));
    }
    home.done("txn put app/detached 2 --certs admin");
    home.soon_done("txn get app/lock --certs reader");
    let export = "export txn t.tsv --no-header --force --prefix app/ --output json --certs reader";
    let said: serde_json::Value = home.done(export).parse().unwrap();
    assert_eq!(home.read("t.tsv"), "app/detached\t2\n");
    assert_eq!(said["leased"], 1);
    // The snapshot decides, also when the lease has ended since.
    home.done(&format!("lease revoke {lease} --certs admin"));
    let past = home.done(&format!("{export} --at {}", said["timestamp"]));
    assert_eq!(past.parse::<serde_json::Value>().unwrap(), said);
    home.refused("export txn - --prefix other/ --certs reader", &["may not read"]);
}
