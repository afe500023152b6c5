//! The callers of a deposed leader, whose entries the next leader has replaced.

use crate::support::scenario::{FAMILY, WITHIN, run_with_replicas};
use futures_util::future::{join, join_all};
use pinion_capnp::Refusal;
use pinion_capnp::client::{Client, ClientError};

const SEEDS: std::ops::Range<u64> = 1..5;
/// The first store keeps the cluster's own regions, so another one is cut off.
const OLD_LEADER: usize = 1;
/// The new leader's empty entry replaces the first of these writes, and its writes the others.
const LOST_WRITES: u8 = 4;

/// Creates keys at once, each in an entry of its own. Returns whether each was created.
async fn create_keys(client: &Client, prefix: u8, count: u8) -> Vec<Result<bool, ClientError>> {
    let create = async |number| {
        let answer = client.compare_and_swap(FAMILY, &[prefix, number], None, b"v", None).await;
        answer.map(|(swapped, _)| swapped)
    };
    join_all((0..count).map(create)).await
}

#[test]
fn writes_that_another_leader_has_replaced_are_refused() {
    run_with_replicas(SEEDS, 0, async |scenario| {
        scenario.lead_from(OLD_LEADER).await;
        scenario.put(b"k1", b"v1").await;
        let cut_off = scenario.cluster.client(OLD_LEADER).await.with_timeout(2 * WITHIN);
        scenario.part(|index| index == OLD_LEADER);
        let replace = async {
            let elected = || scenario.leader_among(scenario.region, |index| index != OLD_LEADER);
            let new_leader = scenario.wait_for("another leader", elected).await;
            let client = scenario.cluster.client(new_leader).await;
            for outcome in create_keys(&client, b'n', 2 * LOST_WRITES).await {
                assert!(outcome.unwrap());
            }
            // Heal at once: two seconds after it has stepped down, the old leader answers its
            // callers with `Undetermined`.
            scenario.cluster.simulation.heal_all();
        };
        let (outcomes, ()) = join(create_keys(&cut_off, b'o', LOST_WRITES), replace).await;
        // Any other refusal means that a write was not proposed, or that its caller has not waited
        // for the new leader's entries.
        let is_replaced = |outcome: &Result<bool, ClientError>| {
            matches!(outcome, Err(ClientError::Refused(Refusal::StaleCommand)))
        };
        assert!(outcomes.iter().all(is_replaced), "{outcomes:?}");
        for number in 0..LOST_WRITES {
            assert_eq!(scenario.get_on(OLD_LEADER, &[b'o', number]).await, None);
            scenario.demand_on(OLD_LEADER, &[(&[b'n', number], b"v")]).await;
        }
    });
}
