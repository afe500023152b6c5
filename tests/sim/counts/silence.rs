//! The Rust client sends little to a silent store, and replaces a dead connection.

use super::bed::TestBed;
use super::loads;
use super::offered::{EndedCall, Outcome, TIMEOUT, offer};
use super::overload::count;
use pinion_client::Zone;
use pinion_runtime::sleep;

#[test]
fn a_silent_store_gets_few_writes_and_few_new_connections() {
    TestBed::run_cluster(
        1,
        || {},
        (1, 1),
        Zone::Raw,
        1,
        async |bed, stores| {
            let put = loads::routed_put(&bed.ours[0]);
            assert_eq!(put(TIMEOUT).await, Outcome::Done);
            let sockets = || stores.simulation.sockets(&bed.hosts[0], stores.simulation.driver());
            let before = sockets();
            bed.hosts[0].pause();
            let calls = offer(&put, &[(100.0, 6 * TIMEOUT)]).await;
            let unknown = count(&calls, |call| call.outcome == Outcome::Unknown);
            let opened = sockets() - before;
            println!("{unknown} writes are undetermined, and {opened} connections were opened");
            assert!(unknown <= 20.0 && (1..=4).contains(&opened));
            bed.hosts[0].resume();
            assert!(offer(&put, &[(100.0, TIMEOUT)]).await.iter().all(EndedCall::is_success));
        },
    );
}

#[test]
fn a_dead_connection_is_replaced_each_time() {
    TestBed::run_cluster(
        1,
        || {},
        (1, 1),
        Zone::Raw,
        1,
        async |bed, stores| {
            let get = loads::routed_cold_get(&bed.ours[0]);
            assert_eq!(get(TIMEOUT).await, Outcome::Done);
            // The second time, the client first waits for the old connection.
            for time in [2 * TIMEOUT, 5 * TIMEOUT] {
                stores.simulation.silence_connections(&bed.hosts[0], stores.simulation.driver());
                assert_eq!(get(time).await, Outcome::Done);
                sleep(TIMEOUT).await;
            }
        },
    );
}
