//! `pinion lease`, and leases in `pinion txn`, `pinion shell` and `pinion export`.

use super::backup::{attempt, command, done, json, wait_for};
use super::lock::BackgroundCommand;
use super::process::{Server, assert_refused, scratch, text};
use pinion_client::{Client, Error, LockOptions, Options};
use std::fs;
use std::path::Path;

/// Grants a lease of an hour, and puts keys with it.
pub(super) fn grant(home: &Path, server: &Server, keys: &[&str]) -> String {
    let id = done(home, server, "lease grant 1h").trim().to_owned();
    for key in keys {
        done(home, server, &format!("txn put {key} 1 --lease {id}"));
    }
    id
}

#[test]
fn a_lease_is_granted_shown_and_revoked() {
    let scratch = scratch();
    let (home, server) = (scratch.path(), &Server::start(&scratch.path().join("store"), &[]));
    assert_refused(&attempt(home, server, "lease grant 10ms"), 2, &["1s to 30d"]);
    assert_refused(&attempt(home, server, "export txn none.csv"), 0, &[]);
    let id = grant(home, server, &["a", "b"]);
    done(home, server, "txn put b 2");
    let shown = done(home, server, &format!("lease show {id}"));
    assert!(shown.starts_with(&format!("{id}\t3600000ms\t")) && shown.ends_with("\t-\na\n"));
    for line in ["lease list", &format!("lease keep-alive --once {id}")] {
        let lease = &json(home, server, line)[0];
        assert_eq!(lease["id_string"], id);
        assert_eq!(lease["id"].as_u64(), id.parse().ok());
    }
    assert!(done(home, server, "export txn a.csv").contains("left out 1 leased key"));
    done(home, server, &format!("lease revoke {id}"));
    for line in ["lease show", "lease revoke", "lease keep-alive", "txn put c 1 --lease"] {
        assert_refused(&attempt(home, server, &format!("{line} {id}")), 1, &["has ended"]);
    }
    assert_eq!(done(home, server, "txn scan"), "b\t2\n");
    assert!(!done(home, server, "export txn b.csv").contains("leased"));
}

#[test]
fn a_lease_that_is_kept_alive_outlives_a_younger_one() {
    let scratch = scratch();
    let (home, server) = (scratch.path(), &Server::start(&scratch.path().join("store"), &[]));
    let kept = done(home, server, "lease grant 5s").trim().to_owned();
    let mut keeper =
        BackgroundCommand::start(&mut command(home, server, &format!("lease keep-alive {kept}")));
    assert!(keeper.line().starts_with(&kept));
    let other = done(home, server, "lease grant 6s");
    wait_for(|| !done(home, server, "lease list").contains(other.trim()));
    done(home, server, &format!("lease revoke {kept}"));
    assert_refused(&keeper.end(), 1, &["has ended"]);
}

#[test]
fn a_script_uses_leases_and_takes_free_keys() {
    let scratch = scratch();
    let (home, server) = (scratch.path(), &Server::start(&scratch.path().join("store"), &[]));
    let id = grant(home, server, &["q1", "q2", "q3"]);
    let script = |lines: &str| {
        fs::write(home.join("script"), lines.replace("ID", &id).replace("; ", "\n")).unwrap();
        attempt(home, server, "shell script")
    };
    let taken = script("begin; lock-free --prefix q; lock-free --prefix q --limit 5; rollback");
    assert_eq!(text(&taken.stdout), "q1\t1\nq2\t1\nq3\t1\n");
    let put = script("begin; put z 1 --lease ID; commit; lease keep-alive ID; lease show ID");
    assert!(text(&put.stdout).ends_with("q3\nz\n"), "{put:?}");
    for wrong in ["lease", "lock-free", "demand-lease ID", "begin; lease revoke ID; commit"] {
        assert_refused(&script(wrong), 2, &["nothing was run"]);
    }
    let late = script("lease revoke ID; begin; demand-lease ID; put a 1; commit");
    assert_refused(&late, 1, &["has ended"]);
    assert_eq!(done(home, server, "txn scan"), "");
}

#[test]
fn a_proclaimed_lock_keeps_its_fencing_number_also_in_a_backup() {
    let scratch = scratch();
    let home = scratch.path();
    let [old, new] = &["old", "new"].map(|name| Server::start(&home.join(name), &[]));
    let client = Client::connect_blocking(&[old.address.parse().unwrap()], Options::default());
    let options = LockOptions::default().ttl(std::time::Duration::from_hours(1));
    let lock = client.unwrap().blocking().lock(b"a", options).unwrap();
    let (id, fence, other) = (lock.lease().id(), lock.fence(), grant(home, old, &["b"]));
    fs::write(home.join("script"), format!("lease proclaim {id} a 1\nlease leader a")).unwrap();
    assert_eq!(done(home, old, "shell script"), format!("{fence}\t1\n"));
    lock.proclaim_blocking(b"2").unwrap();
    let foreign = attempt(home, old, &format!("lease proclaim {other} a 3"));
    assert_refused(&foreign, 1, &["does not belong"]);
    assert_refused(&attempt(home, old, "lease show --hex --key z"), 2, &[]);
    done(home, old, "backup create b");
    done(home, new, "restore b");
    for server in [old, new] {
        assert_eq!(done(home, server, "lease leader a"), format!("{fence}\t2\n"));
        assert_eq!(json(home, server, "lease show --key a")[0]["id_string"], id.to_string());
        done(home, server, "txn put a 2");
        assert_refused(&attempt(home, server, "lease show --key a"), 1, &["no active lease"]);
        assert!(json(home, server, "lease leader a")[0]["fence"].as_u64() > Some(fence));
    }
    assert!(matches!(lock.release_blocking(), Err(Error::Lease(_))));
}
