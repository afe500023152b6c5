//! Live settings take effect on all cores, and on connections that are open. The simulator has the
//! rates of snapshots and of the scrub.

use super::{ReloadStore, done, objects};
use crate::cluster::cluster;
use crate::process::assert_refused;
use crate::scheduler::wait_for;
use futures_util::future::join_all;
use pinion_capnp::{Client, ClientError, Refusal, Scan};
use pinion_runtime::executor::block_on;
use pinion_types::ColumnFamily;
use std::io::Read as _;
use std::net::TcpStream;

const FAMILY: ColumnFamily = ColumnFamily::Default;

/// Sends so many puts at once on each connection. Returns whether the store was too busy for one.
async fn is_busy(clients: &[Client], puts: usize, value: &[u8]) -> bool {
    let each = clients.iter().flat_map(|client| std::iter::repeat_n(client, puts));
    let answers = join_all(each.map(|client| client.put(FAMILY, b"k", value, None))).await;
    let errors: Vec<_> = answers.into_iter().filter_map(Result::err).collect();
    let is_busy = |error: &_| matches!(error, ClientError::Refused(Refusal::ServerBusy { .. }));
    assert!(errors.iter().all(is_busy), "{errors:?}");
    !errors.is_empty()
}

async fn becomes_busy(clients: &[Client], puts: usize, value: &[u8]) {
    for _ in 0..100 {
        if is_busy(clients, puts, value).await {
            return;
        }
    }
    panic!("the store takes all calls");
}

#[test]
fn limits_on_calls_reach_the_open_connections_of_all_cores() {
    let few = "limits.inflight_calls_max = 32";
    let store =
        ReloadStore::start(&format!("{few}\nlimits.connection_calls_max = 4"), &["--cores", "2"]);
    done(&store.server.raw(&["put", "k", "v"]));
    block_on(async move {
        let mut clients = Vec::new();
        for core in store.server.cores.iter().cycle().take(4) {
            clients.push(Client::connect(core.parse().unwrap()).await.unwrap());
        }
        assert!(!is_busy(&clients, 40, b"v").await);
        store.change(few);
        for client in clients.chunks(1) {
            becomes_busy(client, 200, b"v").await;
        }
        store.change("limits.connection_calls_max = 9223372036854775807");
        assert!(!is_busy(&clients, 200, b"v").await);

        let large = vec![0; 60 << 10];
        assert!(!is_busy(&clients, 20, &large).await);
        store.change("limits.inflight_bytes_max = '2M'");
        becomes_busy(&clients, 20, &large).await;

        store.change("limits.key_max = 2\nlimits.value_max = '128K'");
        for client in &clients {
            client.put(FAMILY, b"k2", &vec![0; 128 << 10], None).await.unwrap();
            let refused = client.put(FAMILY, b"key", b"v", None).await;
            assert!(matches!(refused, Err(ClientError::Refused(Refusal::TooLarge { .. }))));
        }
    })
    .unwrap();
}

#[test]
fn the_pages_of_scans_grow_beyond_the_limit_of_the_start() {
    let store = ReloadStore::start("limits.scan_bytes_max = 10", &[]);
    done(&store.server.raw_with_input(&["batch-put", "-"], b"a\t123456789\nb\t123456789\n"));
    block_on(async move {
        let client = Client::connect(store.server.address.parse().unwrap()).await.unwrap();
        let scan = Scan {
            family: FAMILY,
            start: Vec::new(),
            end: Vec::new(),
            limit: 10,
            bytes_max: 1000,
            reverse: false,
            keys_only: false,
        };
        let pairs = async || client.scan(scan.clone()).await;
        assert_eq!(pairs().await.unwrap().pairs.len(), 1);
        store.change("");
        assert_eq!(pairs().await.unwrap().pairs.len(), 2);
    })
    .unwrap();
}

#[test]
fn the_log_level_the_idle_time_and_the_scrub_follow_a_reload() {
    let store = ReloadStore::start("scrub.rate = 0", &[]);
    let mut idle = TcpStream::connect(&store.server.address).unwrap();
    idle.set_read_timeout(Some(pinion_harness::server::PATIENCE)).unwrap();
    assert_refused(&cluster(&store.server, "scrub 1"), 3, &["is off"]);
    assert!(!store.log().contains("DEBUG"));
    store.change("log_level = 'debug'\nlimits.idle_seconds_max = 1\nscrub.interval_seconds = 1");
    idle.read_to_end(&mut Vec::new()).unwrap();
    let is_of_idle = |line: &str| line.contains("DEBUG") && line.contains("(idle)");
    wait_for("no close is logged", || store.log().lines().any(is_of_idle));
    wait_for("no pass of the scrub ends", || store.log().contains("the scrub has read"));
    let status = objects(&cluster(&store.server, "status --output json")).remove(0);
    assert_eq!(status["scrub"][0]["on"], true);
}
