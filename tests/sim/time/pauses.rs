//! Machines whose monotonic clocks stand still for a while, and whose wall clocks go on.

use super::faults::resume_after;
use super::{FAMILY, HOUR, MINUTE, SECOND, accepts, add_token, with_admin};
use futures_util::future::join_all;
use futures_util::join;
use pinion_runtime::{now, sleep};

#[test]
fn keys_and_tokens_that_are_made_just_after_a_pause_of_all_machines_get_their_whole_time() {
    with_admin(1, async |cluster, admin| {
        // For the stores, a pause of all machines is a step of all wall clocks.
        cluster.stores.iter().for_each(|store| store.host.put_wall_clock_forward(HOUR));
        let mut made = Vec::new();
        for number in 0..20 {
            let name = format!("k/{number}");
            admin.put(FAMILY, name.as_bytes(), b"v", Some(10 * MINUTE)).await.unwrap();
            made.push((add_token(admin, &name, 10 * MINUTE).await.unwrap(), name));
            sleep(SECOND / 5).await;
        }
        sleep(8 * SECOND).await;
        for (token, name) in made {
            assert!(admin.get(FAMILY, name.as_bytes()).await.unwrap().is_some(), "{name} is gone");
            assert!(accepts(cluster.stores[0].address(), &token).await, "token {name} has ended");
        }
    });
}

#[test]
fn a_machine_that_resumes_refuses_a_token_that_has_expired_during_its_pause() {
    with_admin(1, async |cluster, admin| {
        let (paused, other) = (&cluster.stores[2], &cluster.stores[0]);
        let token = add_token(admin, "brief", 5 * SECOND).await.unwrap();
        assert!(accepts(paused.address(), &token).await);
        paused.host.pause_with_clocks();
        let since = now();
        sleep(8 * SECOND).await;
        assert!(!accepts(other.address(), &token).await);
        resume_after(&paused.host, since.elapsed());
        assert!(!accepts(paused.address(), &token).await);
    });
}

/// The paused store is the only one that still carries a time, and that time is old.
#[test]
fn a_machine_that_resumes_while_the_others_start_revives_nothing() {
    with_admin(1, async |cluster, admin| {
        let paused = &cluster.stores[0];
        admin.put(FAMILY, b"brief", b"v", Some(5 * SECOND)).await.unwrap();
        let token = add_token(admin, "brief", 5 * SECOND).await.unwrap();
        assert!(accepts(paused.address(), &token).await);
        paused.host.pause_with_clocks();
        let since = now();
        sleep(8 * SECOND).await;
        assert_eq!(admin.get(FAMILY, b"brief").await.unwrap(), None);
        (1..3).for_each(|index| cluster.cut_power(index));
        sleep(MINUTE).await;
        resume_after(&paused.host, since.elapsed());
        let start = async {
            sleep(2 * SECOND).await;
            join_all((1..3).map(|index| cluster.restart(index, 1))).await;
            assert_eq!(admin.get(FAMILY, b"brief").await.unwrap(), None);
        };
        assert!(!join!(accepts(paused.address(), &token), start).0);
    });
}
