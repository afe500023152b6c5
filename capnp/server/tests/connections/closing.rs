//! Connections of a store that stops.

use crate::memory::Memory;
use pinion_capnp::client::Client;
use pinion_capnp::{ErrorCode, Limits, Refusal};
use pinion_capnp_server::{NoLinks, NoTxns, NoWatches, Origin, Pool, Services, serve};
use pinion_runtime::net::TcpListener;
use pinion_runtime::sim::{Config, run};
use pinion_runtime::{sleep, spawn};
use pinion_types::{ColumnFamily, CoreId};
use std::time::Duration;

const PORT: u16 = 7000;
const CLOSES_AFTER: Duration = Duration::from_secs(1);
const DISTANCE: Duration = Duration::from_millis(10);

#[test]
fn a_call_that_does_not_end_leaves_no_doubt_about_later_ones() {
    run(Config::new(1), |simulation| {
        let host = simulation.add_host("store");
        let address = host.address(PORT);
        simulation.set_network_delay(&host, simulation.driver(), DISTANCE..DISTANCE * 2);
        host.spawn_core(CoreId(0), async move {
            let (listener, pool) = (TcpListener::bind(address).unwrap(), Pool::new(16 << 20));
            let stream = listener.accept().await.unwrap();
            let memory = Memory::new();
            memory.set_delay(Duration::from_mins(1));
            let services = Services {
                raw: memory.clone(),
                admin: memory,
                link: NoLinks,
                txn: NoTxns,
                watch: NoWatches,
            };
            let served = pool.clone();
            spawn(async move {
                serve(stream, Origin::default(), services.into(), Limits::default().into(), &served)
                    .await
            });
            sleep(CLOSES_AFTER).await;
            pool.close().await;
        });
        simulation.run_for(DISTANCE);
        simulation.block_on(async {
            let client = Client::connect(address).await.unwrap();
            // Puts begin all the time, so some are on their way when the pool closes.
            let mut puts = Vec::new();
            while !client.is_closed() {
                let client = client.clone();
                puts.push(spawn(async move {
                    client.put(ColumnFamily::Default, b"key", b"value", None).await.unwrap_err()
                }));
                sleep(DISTANCE / 4).await;
            }
            let errors = futures_util::future::join_all(puts).await;
            let (first, late) = (&errors[0], &errors[errors.len() - 2]);
            assert!(first.to_string().contains("it may have been executed"), "{first}");
            assert_eq!(first.code(), Some(ErrorCode::StoppedDuringCall));
            assert_eq!(*late, Refusal::ShuttingDown.into());
        });
    });
}
