//! Damage in the log: a cluster repairs it from other replicas, and a single store stops the
//! regions that it has hit.

mod stops;

use super::cluster::{cluster, three, wait_until};
use super::copies::demand_equal_replicas;
use super::process::{Server, assert_refused, run, scratch, server, text};
use super::shortages::{put_large, small_segments};
use pinion_capnp::Client as Connection;
use pinion_capnp::admin::{Recover, RecoverStep};
use pinion_client::{Client, Options};
use pinion_types::StoreId;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

const KEYS: usize = 20;

fn value(number: usize) -> String {
    format!("value-of-{number:03}-in-the-log")
}

/// Puts each key with a call of its own.
fn fill(server: &Server) {
    for number in 0..KEYS {
        let put = server.raw(&["put", &format!("key{number:03}"), &value(number)]);
        assert!(put.status.success(), "{}", text(&put.stderr));
    }
}

/// Changes bytes of a value wherever the log of a store has it. `changed` are counted from
/// the beginning of the value.
fn damage(directory: &Path, number: usize, changed: &[usize]) {
    let value = value(number).into_bytes();
    let cores = std::fs::read_dir(directory.join("cores")).unwrap();
    let log = cores.flat_map(|core| std::fs::read_dir(core.unwrap().path().join("log")).unwrap());
    let mut found = 0;
    for path in log.map(|entry| entry.unwrap().path()) {
        // A store that runs renames its files.
        let Ok(file) = std::fs::File::options().write(true).open(&path) else { continue };
        let Ok(mut bytes) = std::fs::read(&path) else { continue };
        // Most of a segment is unused.
        let last = bytes.chunks(4096).rposition(|block| block != [0; 4096]);
        bytes.truncate(last.map_or(0, |block| (block + 1) * 4096));
        let offsets = bytes.windows(value.len()).enumerate().filter(|(_, there)| *there == value);
        let offsets: Vec<usize> = offsets.map(|(at, _)| at).collect();
        found += offsets.len();
        for at in offsets.iter().flat_map(|offset| changed.iter().map(move |at| offset + at)) {
            file.write_all_at(&[bytes[at] ^ 0xff], at as u64).unwrap();
        }
    }
    assert!(found > 0, "the log has the value");
}

#[test]
fn a_replica_with_a_damaged_log_is_filled_again() {
    let home = scratch();
    let mut stores = three(home.path());
    fill(&stores[0]);
    let directories: Vec<PathBuf> =
        ["1", "2", "3"].iter().map(|store| home.path().join(store)).collect();
    let addresses: Vec<_> = stores.iter().map(|store| store.address.clone()).collect();
    drop(stores.remove(1));
    for number in 5..9 {
        damage(&directories[1], number, &[2, 7, 9]);
    }
    let again = Server::start_at(&directories[1], &addresses[1], &[]);
    let all: Vec<_> = addresses.iter().map(|address| address.parse().unwrap()).collect();
    let client = Client::connect_blocking(&all, Options::default()).unwrap();
    demand_equal_replicas(&client, &all, KEYS - 1);
    wait_until(&again.address, |status| {
        status["regions_with_few_voters"].as_array().is_some_and(Vec::is_empty)
    });
    // The other stores' copies are not needed any more.
    drop(stores.remove(0));
    for number in 0..KEYS {
        let got = again.raw(&["get", &format!("key{number:03}")]);
        assert_eq!(text(&got.stdout).trim(), value(number), "{}", text(&got.stderr));
    }
}

#[test]
fn damage_that_is_found_when_a_segment_is_freed_stops_nothing() {
    let home = scratch();
    let (directory, settings) = (home.path().join("store"), small_segments(home.path()));
    let server = Server::start(&directory, &["--config", &settings, "--memory", "128M"]);
    assert!(server.txn(&["put", "quiet", &value(3)]).status.success());
    damage(&directory, 3, &[2, 7, 9]);
    // The entry leaves the cache, and then all else in its segment is flushed.
    for number in 0..48 {
        let put = put_large(&server, number % 8);
        assert!(put.status.success(), "{number}: {}", text(&put.stderr));
    }
    drop(server);
    let server = Server::start(&directory, &["--config", &settings]);
    assert_eq!(text(&server.txn(&["get", "quiet"]).stdout).trim(), value(3));
}

/// What `inspect verify` says of a damaged store.
fn verify(directory: &Path) -> String {
    let verified = run(&["inspect", directory.to_str().unwrap(), "verify"]);
    assert_eq!(verified.status.code(), Some(3), "{}", text(&verified.stdout));
    text(&verified.stdout)
}

#[test]
fn verify_names_the_entry_that_a_bad_block_costs_a_start() {
    let home = scratch();
    let directory = home.path().join("store");
    fill(&Server::start(&directory, &[]));
    let lost = value(7).into_bytes();
    for entry in std::fs::read_dir(directory.join("cores/0/log")).unwrap() {
        let path = entry.unwrap().path();
        let mut bytes = std::fs::read(&path).unwrap();
        let has_it = |block: &&mut [u8]| block.windows(lost.len()).any(|there| there == lost);
        bytes.chunks_mut(4096).take(200).filter(has_it).for_each(|block| block.fill(0));
        std::fs::write(path, bytes).unwrap();
    }
    let said = verify(&directory);
    assert!(said.contains("of the log is damaged") && said.contains("starts=true"), "{said}");
    let recovered = cluster(&Server::start(&directory, &[]), "recover --damaged --yes");
    assert!(recovered.status.success(), "{}", text(&recovered.stderr));
    for _ in 0..2 {
        let server = Server::start(&directory, &[]);
        for (key, status) in [("key006", 0), ("key007", 1), ("key008", 0)] {
            assert_eq!(server.raw(&["get", key]).status.code(), Some(status), "{key}");
        }
    }
}

#[test]
fn verify_foretells_a_refusal_which_names_the_file_and_the_way_on() {
    for file in ["regions/3/MANIFEST", "cores/0/log/0000000000000001.log"] {
        let home = scratch();
        let directory = home.path().join("store");
        assert!(Server::start(&directory, &[]).raw(&["put", "key", "value"]).status.success());
        // A manifest of an unknown version is no damage that the log's copy could repair.
        let content = [&b"PNMF"[..], &[9; 36]].concat();
        for other in std::fs::read_dir(directory.join(file).parent().unwrap()).unwrap() {
            std::fs::write(other.unwrap().path(), []).unwrap();
        }
        std::fs::write(directory.join(file), content).unwrap();
        let said = verify(&directory);
        assert!(said.contains(file) && said.contains("starts=false"), "{said}");
        let refused = server(&directory, "127.0.0.1:0", &[]).output().unwrap();
        assert_refused(&refused, 3, &[file, "--join", "backup"]);
    }
}

#[test]
fn a_region_whose_replicas_all_lack_an_entry_goes_on_by_a_command() {
    let home = scratch();
    let stores = three(home.path());
    fill(&stores[0]);
    let addresses: Vec<_> = stores.iter().map(|store| store.address.clone()).collect();
    let all: Vec<_> = addresses.iter().map(|address| address.parse().unwrap()).collect();
    let client = Client::connect_blocking(&all, Options::default()).unwrap();
    demand_equal_replicas(&client, &all, KEYS - 1);
    drop(stores);
    let stores = [1, 2, 3].map(|number| {
        let directory = home.path().join(number.to_string());
        damage(&directory, 5, &[2, 7, 9]);
        Server::start_at(&directory, &addresses[number - 1], &[])
    });
    let told = text(&cluster(&stores[0], "recover").stdout);
    assert!(told.contains("recover --damaged --yes"), "{told}");
    let done = cluster(&stores[0], "recover --damaged --yes --timeout 60s");
    assert!(done.status.success(), "{}", text(&done.stderr));
    assert_eq!(stores[0].raw(&["get", "key005"]).status.code(), Some(1));
    assert_eq!(text(&stores[0].raw(&["get", "key006"]).stdout).trim(), value(6));
}

#[test]
fn no_replica_heals_once_a_recovery_has_begun() {
    let home = scratch();
    let stores = three(home.path());
    fill(&stores[0]);
    let all: Vec<_> = stores.iter().map(|store| store.address.parse().unwrap()).collect();
    let client = Client::connect_blocking(&all, Options::default()).unwrap();
    demand_equal_replicas(&client, &all, KEYS - 1);
    drop(stores);
    let directory = |offset: usize| home.path().join((offset + 1).to_string());
    let start = |offset: usize| Server::start_at(&directory(offset), &all[offset].to_string(), &[]);
    let _lacking = [0, 1].map(|offset| {
        damage(&directory(offset), 5, &[2, 7, 9]);
        start(offset)
    });
    for (to, address) in [(StoreId(1), all[0]), (StoreId(2), all[1])] {
        let begin = async move {
            let id =
                pinion_client::Cluster::connect(&[address], Options::default()).await.unwrap().id();
            let step = RecoverStep::NewCluster { id, ids_from: 1 };
            let connection = Connection::connect(address).await.unwrap();
            connection.ask(&Recover { cluster: id, to, step }).await.unwrap();
        };
        pinion_runtime::executor::block_on(begin).unwrap();
    }
    let sound = start(2);
    assert!(!sound.raw(&["get", "key005", "--timeout", "5s"]).status.success());
    let done = cluster(&sound, "recover --damaged --yes --timeout 60s");
    assert!(done.status.success(), "{}", text(&done.stderr));
    assert_eq!(text(&sound.raw(&["get", "key005"]).stdout).trim(), value(5));
}

#[test]
fn a_store_without_the_log_of_a_core_keeps_its_tables_and_does_not_start() {
    let home = scratch();
    let (directory, away) = (home.path().join("store"), home.path().join("away"));
    let store = Server::start(&directory, &["--cores", "2"]);
    assert!(store.raw(&["put", "key", "value"]).status.success());
    assert!(cluster(&store, "move-core 3 1 1").status.success());
    drop(store);
    for lost in ["cores/1", "cores/1/log"] {
        std::fs::rename(directory.join(lost), &away).unwrap();
        for cores in ["2", "1", "3"] {
            let said = verify(&directory);
            assert!(said.contains("cores/1/log") && said.contains("starts=false"), "{said}");
            let refused = server(&directory, "127.0.0.1:0", &["--cores", cores]).output().unwrap();
            assert_refused(&refused, 3, &["cores/1/log", "--join", "backup"]);
        }
        std::fs::rename(&away, directory.join(lost)).unwrap();
    }
    for cores in ["1", "2"] {
        let store = Server::start(&directory, &["--cores", cores]);
        assert_eq!(text(&store.raw(&["get", "key"]).stdout).trim(), "value");
    }
}

#[test]
fn a_replica_with_damaged_entries_is_not_moved_by_a_start_with_fewer_cores() {
    let home = scratch();
    let mut stores = three(home.path());
    let all: Vec<_> = stores.iter().map(|store| store.address.parse().unwrap()).collect();
    let client = Client::connect_blocking(&all, Options::default()).unwrap();
    stores.pop();
    let directory = home.path().join("3");
    let start = || {
        let store = Server::start(&directory, &["--cores", "2", "--join", &stores[0].address]);
        assert!(cluster(&stores[0], "status --wait --timeout 60s").status.success());
        ([all[0], all[1], store.address.parse().unwrap()], store)
    };
    let (addresses, store) = start();
    assert!(cluster(&stores[0], "move-core 3 3 1").status.success());
    fill(&stores[0]);
    demand_equal_replicas(&client, &addresses, KEYS - 1);
    drop(store);
    damage(&directory, 5, &[2, 7, 9]);
    let refused = server(&directory, "127.0.0.1:0", &["--cores", "1"]).output().unwrap();
    assert_refused(&refused, 3, &["cores/1/log", "as many cores as before"]);
    let (addresses, _store) = start();
    demand_equal_replicas(&client, &addresses, KEYS - 1);
}

#[test]
fn a_write_that_waits_for_lost_stores_does_not_hold_up_a_recovery() {
    let home = scratch();
    let mut stores = three(home.path());
    let address = stores[0].address.parse().unwrap();
    let recover = async move {
        let client = pinion_client::Cluster::connect(&[address], Options::default()).await.unwrap();
        let connection = Connection::connect(address).await.unwrap();
        let (to, region) = (StoreId(1), client.regions().await.unwrap().remove(1).region);
        let (peer, keys) = (region.peer_on(to).unwrap().id, (region.start, region.end));
        let step = RecoverStep::ContinueAlone { region: region.id, peer, keys, version: 9 };
        let call = Recover { cluster: client.id(), to, step };
        stores.truncate(1);
        let write = connection.put(pinion_types::ColumnFamily::Default, b"key", b"value", None);
        let go_on = async {
            while let Err(error) = connection.ask(&call).await {
                assert!(error.to_string().contains("has a leader"), "{error}");
                pinion_runtime::sleep(std::time::Duration::from_millis(20)).await;
            }
        };
        let _ = futures_util::join!(write, go_on);
    };
    pinion_runtime::executor::block_on(recover).unwrap();
}

#[test]
fn small_files_are_made_again_or_can_be_copied() {
    let home = scratch();
    let (directory, other) = (home.path().join("store"), home.path().join("other"));
    assert!(Server::start(&directory, &[]).raw(&["put", "key", "value"]).status.success());
    super::process::found(&other);
    for content in [Some(&[0xa5; 16][..]), Some(&[]), None] {
        for path in ["scrub", "LOCK", "PINION"].map(|name| directory.join(name)) {
            content
                .map_or_else(|| std::fs::remove_file(&path), |it| std::fs::write(&path, it))
                .unwrap();
        }
        let refused = server(&directory, "127.0.0.1:0", &[]).output().unwrap();
        for output in [refused, run(&["inspect", directory.to_str().unwrap(), "verify"])] {
            assert_refused(&output, 3, &["PINION", "pinion init"]);
        }
        std::fs::copy(other.join("PINION"), directory.join("PINION")).unwrap();
        let verified = run(&["inspect", directory.to_str().unwrap(), "verify"]);
        assert!(text(&verified.stdout).contains("starts=true"), "{}", text(&verified.stderr));
        let store = Server::start(&directory, &[]);
        assert_eq!(text(&store.raw(&["get", "key"]).stdout).trim(), "value");
    }
}

#[test]
fn a_watch_does_not_pass_over_a_lost_entry() {
    let home = scratch();
    let (directory, file) = (home.path().join("store"), home.path().join("position"));
    let watch = |store: &Server, limit| {
        let from = ["--position-file", file.to_str().unwrap(), "--limit", limit];
        run(&[&["watch", "--connect", &store.address, "--prefix", "key"], &from[..]].concat())
    };
    let store = Server::start(&directory, &[]);
    assert!(watch(&store, "0").status.success());
    fill(&store);
    drop(store);
    damage(&directory, 5, &[2, 7, 9]);
    assert!(cluster(&Server::start(&directory, &[]), "recover --damaged --yes").status.success());
    for _ in 0..2 {
        let watched = watch(&Server::start(&directory, &[]), "10");
        assert!(!watched.status.success() && !text(&watched.stdout).contains("key006"));
        assert!(text(&watched.stderr).contains("a new watch"), "{}", text(&watched.stderr));
    }
}
