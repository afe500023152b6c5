//! Calls that are large, or that name much data.

use super::process::{Server, run, scratch, text};
use super::scheduler::wait_for;
use pinion_capnp::admin::FindRegion;
use pinion_client::{At, Changes, Cluster, Error, Options, Refusal, Timestamp, TxnOptions, Zone};

#[test]
fn an_entry_of_any_allowed_size_reaches_the_followers() {
    let home = scratch();
    let settings = home.path().join("pinion.toml");
    // The log keeps the entry, so that no snapshot can replace it.
    std::fs::write(&settings, "[limits]\nvalue_max = \"16M\"\n[raft]\nlog_size_max = \"128M\"\n")
        .unwrap();
    let settings = settings.to_str().unwrap();
    // Of two stores only one votes. So a busy machine, where the entry takes longer than an
    // election timeout, keeps its leader.
    let leader = Server::start(&home.path().join("1"), &["--config", settings]);
    let follower =
        Server::start(&home.path().join("2"), &["--config", settings, "--join", &leader.address]);
    wait_for("the second store gets no replica", || applied(&follower).is_some());
    let put = leader.raw_with_input(&["--timeout", "2m", "put", "large", "-"], &vec![7; 16 << 20]);
    assert!(put.status.success(), "{}", text(&put.stderr));
    let written = applied(&leader).unwrap();
    wait_for("the entry does not arrive", || applied(&follower) >= Some(written));
}

/// The applied index of the store's replica of the raw keys.
fn applied(server: &Server) -> Option<pinion_types::LogIndex> {
    let address = server.address.parse().unwrap();
    let asked = async move {
        let find = FindRegion { stored_key: Zone::Raw.stored(b"large") };
        pinion_capnp::Client::connect(address).await.unwrap().ask(&find).await
    };
    pinion_runtime::executor::block_on(asked).unwrap().ok().map(|info| info.applied)
}

#[test]
fn a_short_call_does_not_read_all_values_that_it_names() {
    let home = scratch();
    let server = Server::start(&home.path().join("store"), &[]);
    let address = server.address.parse().unwrap();
    pinion_runtime::executor::block_on(async move {
        let client = Cluster::connect(&[address], Options::default()).await.unwrap();
        // A delete reads only values that have no record of their own.
        let (keys, value) =
            ((0..4500_u32).map(u32::to_be_bytes).collect::<Vec<_>>(), vec![7; 4095]);
        for some in keys.chunks(750) {
            let puts = some.iter().fold(Changes::default(), |all, key| all.put(key, &value));
            client.atomic_write(puts).await.unwrap();
        }
        let delete = |keys: &[[u8; 4]]| {
            client.atomic_write(keys.iter().fold(Changes::default(), |all, key| all.delete(key)))
        };
        let refused = delete(&keys).await.unwrap_err().to_string();
        assert!(refused.contains("present values"), "{refused}");
        // These wait for the memory that the others hold.
        futures_util::future::try_join_all(keys.chunks(1500).map(delete)).await.unwrap();
    })
    .unwrap();
}

#[test]
fn transactions_write_read_and_delete_values_of_the_largest_size() {
    let home = scratch();
    // An entry of this log takes less than a value of the largest size and the one before it.
    let settings = home.path().join("settings.toml");
    std::fs::write(&settings, "[log]\nsegment_size = \"32M\"\n").unwrap();
    let server =
        Server::start(&home.path().join("store"), &["--config", settings.to_str().unwrap()]);
    let address = server.address.parse().unwrap();
    pinion_runtime::executor::block_on(async move {
        let timeout = std::time::Duration::from_mins(2);
        let client = Cluster::connect(&[address], Options::default()).await.unwrap();
        let client = client.with_timeout(timeout);
        let keys = [b"a", b"b", b"c"].map(|key| key.to_vec());
        let write = async |keys: &[Vec<u8>], value: Option<&[u8]>| {
            let transaction = client.begin(TxnOptions { timeout, ..TxnOptions::default() }).await?;
            for key in keys {
                value.map_or_else(|| transaction.delete(key), |it| transaction.put(key, it))?;
            }
            transaction.commit().await
        };
        let (old, new) = (vec![1; 8 << 20], vec![2; 8 << 20]);
        write(&keys, Some(&old)).await.unwrap();
        let before = client.snapshot(At::Now).await.unwrap();
        write(&keys[..1], Some(&new)).await.unwrap();
        client.finish_cleanups().await.unwrap();
        assert_eq!(client.locks(Timestamp::MAX, 1).await.unwrap(), []);
        let found = client.snapshot(At::Now).await.unwrap().batch_get(&keys).await.unwrap();
        assert!(found.iter().map(|it| it.as_deref().unwrap()).eq([&new, &old, &old]));

        // The first is too large for a value, the second also for a message.
        for bytes in [(8 << 20) + 1, 40 << 20] {
            let error = write(&keys[..1], Some(&vec![3; bytes])).await.unwrap_err();
            assert!(matches!(error, Error::Refused(Refusal::TooLarge { .. })), "{error}");
        }
        client.limit_batch_get_bytes(20 << 20);
        let error = before.batch_get(&keys).await.map(drop).unwrap_err();
        assert!(error.to_string().contains("the values of one get"), "{error}");

        // The call is short, and the values that it replaces are more than one command reads.
        write(&keys, None).await.unwrap();
        let after = client.snapshot(At::Now).await.unwrap();
        assert_eq!(after.batch_get(&keys).await.unwrap(), [None, None, None]);
        assert!(before.get(b"a").await.unwrap().unwrap() == old);
    })
    .unwrap();
}

#[test]
fn verify_counts_the_value_records() {
    let home = scratch();
    let directory = home.path().join("store");
    let server = Server::start(&directory, &[]);
    let address = server.address.parse().unwrap();
    pinion_runtime::executor::block_on(async move {
        let client = Cluster::connect(&[address], Options::default()).await.unwrap();
        for key in [b"a", b"a", b"z"] {
            client.atomic_write(Changes::default().put(key, &[7; 5000])).await.unwrap();
        }
        // A split flushes the records, and leaves tables that both regions share.
        client.split_in(Zone::Transactional, &[b"m".to_vec()]).await.unwrap();
    })
    .unwrap();
    drop(server);
    let verified = run(&["inspect", directory.to_str().unwrap(), "verify"]);
    let said = text(&verified.stdout);
    for records in [1, 2] {
        let counts = format!("\trecords={records}\twithout_version=0\tversions_without_value=0");
        assert!(verified.status.success() && said.contains(&counts), "{said}");
    }
}
