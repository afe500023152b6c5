//! Leases in backups, in the changes after them, and in restores.

use super::{attempt, command, create, done, json, wait_for};
use crate::lease::grant;
use crate::lock::BackgroundCommand;
use crate::process::{Server, assert_refused, scratch, text};
use pinion_backup::{Destination, Event, RestoreOptions};
use pinion_client::lease_record::Record;
use pinion_client::{At, Client, Cluster, Options};
use std::path::Path;

const PREFIX_HEX: &str = "ffffff70696e696f6e2f6c656173652f";

/// Checks the keys of a lease, and the stored count of its members.
#[track_caller]
fn assert_keys(home: &Path, server: &Server, id: &str, keys: &[&str]) {
    let lease = &json(home, server, &format!("lease show {id}"))[0];
    assert_eq!(lease["keys"], serde_json::json!(keys));
    assert_eq!(lease["ttl_ms"], 3_600_000);
    let client = Client::connect_blocking(&[server.address.parse().unwrap()], Options::default());
    let key = Record::Count(id.parse().unwrap()).key();
    let count = client.unwrap().blocking().snapshot(At::Now).unwrap().get(&key).unwrap();
    assert_eq!(count.map_or(0, |it| text(&it).parse().unwrap()), keys.len());
}

#[test]
fn a_restored_lease_has_only_the_keys_that_had_not_left_it() {
    let scratch = scratch();
    let home = scratch.path();
    let [old, new] = &["old", "new"].map(|name| Server::start(&home.join(name), &[]));
    let (id, empty) = (grant(home, old, &["a", "b", "c"]), grant(home, old, &[]));
    // This key sorts after the records.
    done(home, old, &format!("txn put --hex ffffffff 31 --lease {id}"));
    assert_eq!(json(home, old, "backup create b")[0]["keys"], 4);
    done(home, old, "txn put b 1");
    done(home, old, "txn delete c");
    create(home, old, "b --incremental");
    assert_eq!(json(home, old, "backup verify b")[0]["keys"], 3);
    // The new cluster has a keeper and its epoch.
    grant(home, new, &[]);
    done(home, new, "restore b --only raw");
    assert_eq!(json(home, new, "lease list").len(), 1);
    assert_eq!(json(home, new, "restore b")[0]["keys"], 3);
    assert_keys(home, new, &empty, &[]);
    assert_keys(home, new, &id, &["a", r"\xff\xff\xff\xff"]);
    done(home, new, "txn delete a");
    done(home, new, "restore b --continue");
    assert_keys(home, new, &id, &["a", r"\xff\xff\xff\xff"]);
    done(home, new, &format!("lease revoke {id}"));
    assert_eq!(done(home, new, "txn scan"), "b\t1\n");
}

#[test]
fn leases_are_restored_to_a_point_in_time() {
    let scratch = scratch();
    let home = scratch.path();
    let [old, new] = &["old", "new"].map(|name| Server::start(&home.join(name), &[]));
    let (first, ended) = (grant(home, old, &["a", "b", "moved"]), grant(home, old, &["gone"]));
    create(home, old, "b");
    let second = grant(home, old, &["c", "d", "moved"]);
    for line in ["txn put b 2", "txn put d 2", &format!("lease revoke {ended}")] {
        done(home, old, line);
    }
    let restore = format!("restore b --until {}", done(home, old, "txn timestamp").trim());
    done(home, old, &format!("lease revoke {second}"));
    // A follower that catches up puts many commits into one file.
    let _follower =
        BackgroundCommand::start(&mut command(home, old, "backup follow b --every 100ms"));
    wait_for(|| attempt(home, new, &restore).status.success());
    for _ in 0..2 {
        assert_keys(home, new, &first, &["a"]);
        assert_keys(home, new, &second, &["c", "moved"]);
        wait_for(|| attempt(home, new, &format!("{restore} --continue")).status.success());
    }
    for id in [first, second] {
        done(home, new, &format!("lease revoke {id}"));
    }
    assert_eq!(done(home, new, "lease list") + &done(home, new, "txn scan"), "b\t2\nd\t2\n");
}

#[test]
fn changes_tell_a_users_keys_from_the_records_of_later_leases() {
    let scratch = scratch();
    let home = scratch.path();
    let [old, early, late] =
        &["old", "early", "late"].map(|name| Server::start(&home.join(name), &[]));
    let now = || done(home, old, "txn timestamp").trim().parse::<u64>().unwrap();
    let [epoch, mine] = ["65", "6d"].map(|rest| format!("{PREFIX_HEX}{rest}"));
    // Its id and its value could be those of a real grant.
    let like_grant = format!("{PREFIX_HEX}67{:016x}", now());
    done(home, old, &format!("txn --hex put {epoch} 31"));
    create(home, old, "b");
    done(home, old, &format!("txn --hex put {like_grant} 01e8030000"));
    let first = (now(), done(home, old, "txn scan"));
    for key in [epoch, like_grant] {
        done(home, old, &format!("txn --hex delete {key}"));
    }
    let id = grant(home, old, &["a"]);
    done(home, old, &format!("txn --hex put {mine} 32"));
    let second = (now(), done(home, old, "txn scan"));
    let _follower =
        BackgroundCommand::start(&mut command(home, old, "backup follow b --every 100ms"));
    for (new, (until, keys)) in [(early, first), (late, second)] {
        for more in ["", " --continue"] {
            let restore = format!("restore b --until {until}{more}");
            wait_for(|| attempt(home, new, &restore).status.success());
            assert_eq!((&done(home, new, "txn scan"), keys.lines().count()), (&keys, 2));
        }
    }
    assert_keys(home, late, &id, &["a"]);
    create(home, old, "leased");
    assert_refused(&attempt(home, early, "restore leased --prefix a"), 3, &["lease/e", "rename"]);
}

#[test]
fn a_prefix_takes_its_leases_and_revives_none_that_has_ended_there() {
    let scratch = scratch();
    let home = scratch.path();
    let [old, new] = &["old", "new"].map(|name| Server::start(&home.join(name), &[]));
    let (id, other) = (grant(home, old, &["a", "b"]), grant(home, old, &["c"]));
    create(home, old, "b");
    done(home, new, "restore b --prefix a");
    assert_keys(home, new, &id, &["a"]);
    done(home, new, "restore b --prefix b");
    assert_keys(home, new, &id, &["a", "b"]);
    assert_eq!(json(home, new, "lease list").len(), 1);

    done(home, old, "txn delete a");
    done(home, old, "restore b --prefix a");
    assert_keys(home, old, &id, &["a", "b"]);
    done(home, old, &format!("lease revoke {other}"));
    assert_refused(&attempt(home, old, "restore b --prefix c"), 0, &["their keys have new ones"]);
    assert_refused(&attempt(home, old, &format!("lease show {other}")), 1, &["has ended"]);
    assert_keys(home, old, json(home, old, "lease list")[1]["id_string"].as_str().unwrap(), &["c"]);
}

#[test]
fn a_continued_restore_does_not_count_keys_whose_lease_ends_meanwhile() {
    let scratch = scratch();
    let home = scratch.path().to_owned();
    let [old, new] = ["old", "new"].map(|name| Server::start(&home.join(name), &[]));
    done(&home, &old, "txn put b 1");
    let id = grant(&home, &old, &["a", "c"]);
    create(&home, &old, "b");
    done(&home, &new, "restore b");
    // The restore finds `a`, and goes on from `b`.
    done(&home, &new, "txn delete b");
    let work = async move {
        let address = new.address.parse().unwrap();
        let cluster = Cluster::connect(&[address], Options::default()).await.unwrap();
        let revoke = |event| {
            if matches!(event, Event::Advanced(1..)) {
                attempt(&home, &new, &format!("lease revoke {id}"));
            }
        };
        let backups = Destination::existing(&home.join("b")).unwrap();
        let options = RestoreOptions::default().continues(true).range(b"a", b"");
        let restored = pinion_backup::restore(&cluster, &backups, &options, &revoke).await.unwrap();
        assert_eq!(done(&home, &new, "txn scan"), "b\t1\n");
        assert_eq!(restored.keys, 1);
        assert!(restored.left_out[0].text.starts_with("some keys (2) are not restored"));
        assert_keys(&home, &new, &id, &[]);
        // The advice must hold although a later backup is the default.
        done(&home, &old, "txn put b 2");
        create(&home, &old, "b");
        let advice = format!("restore b {}", restored.left_out[0].text.split('`').nth(1).unwrap());
        assert_eq!(json(&home, &new, &advice)[0]["left_out"], serde_json::json!([]));
        assert_keys(&home, &new, &id, &["a", "c"]);
    };
    pinion_runtime::executor::Io::Portable.block_on(work).unwrap();
}
