//! Calls that are large, or that name much data.

use super::process::{Server, scratch, text};
use super::scheduler::wait_for;
use pinion_capnp::admin::FindRegion;
use pinion_client::{Changes, Cluster, Options, Zone};

#[test]
fn an_entry_of_any_allowed_size_reaches_the_followers() {
    let home = scratch();
    let settings = home.path().join("pinion.toml");
    // The log keeps the entry, so that no snapshot can take its place.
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
    pinion_runtime::machine::block_on(asked).unwrap().ok().map(|info| info.applied)
}

#[test]
fn a_short_call_does_not_read_all_values_that_it_names() {
    let home = scratch();
    let server = Server::start(&home.path().join("store"), &[]);
    let address = server.address.parse().unwrap();
    pinion_runtime::machine::block_on(async move {
        let client = Cluster::connect(&[address], Options::default()).await.unwrap();
        let (keys, value) =
            ((0..300_u32).map(u32::to_be_bytes).collect::<Vec<_>>(), vec![7; 64 << 10]);
        for some in keys.chunks(50) {
            let puts = some.iter().fold(Changes::default(), |all, key| all.put(key, &value));
            client.atomic_write(puts).await.unwrap();
        }
        let delete = |keys: &[[u8; 4]]| {
            client.atomic_write(keys.iter().fold(Changes::default(), |all, key| all.delete(key)))
        };
        let refused = delete(&keys).await.unwrap_err().to_string();
        assert!(refused.contains("present values"), "{refused}");
        // These wait for each other's room.
        futures_util::future::try_join_all(keys.chunks(100).map(delete)).await.unwrap();
    })
    .unwrap();
}
