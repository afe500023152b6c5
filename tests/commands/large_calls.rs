//! Calls that are large, or that name much data.

use super::cluster::three_of;
use super::process::{PINION, Server, scratch, text};
use pinion_client::{Changes, Cluster, Options};

#[test]
fn an_entry_of_any_allowed_size_reaches_the_followers() {
    let home = scratch();
    let settings = home.path().join("pinion.toml");
    std::fs::write(&settings, "[limits]\nvalue_max = \"16M\"\n").unwrap();
    let servers = three_of(PINION, home.path(), &["--config", settings.to_str().unwrap()]);
    // On a busy machine a value of this size takes longer than the default timeout.
    let put =
        servers[0].raw_with_input(&["--timeout", "2m", "put", "large", "-"], &vec![7; 16 << 20]);
    assert!(put.status.success(), "{}", text(&put.stderr));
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
