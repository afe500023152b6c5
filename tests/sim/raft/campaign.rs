//! The campaign of clusters, with all faults and all changes of regions.

use crate::support::callers::keys;
use crate::support::campaign::play;
use crate::support::{replay, seeds};

/// Names, in the environment, that each seed is to be played in another process too, which must
/// agree.
const TWICE: &str = "PINION_SIM_TWICE";
/// How much faster than the clock the world must go, on one processor. Less makes long campaigns
/// useless. It is a bound on the release build, which `cargo xtask sim` runs them with.
const SPEED_MIN: f64 = 20.0;
/// Seeds of a plain test.
const FEW: u64 = 12;

#[test]
fn clusters_in_trouble() {
    assert!(keys().len() > 100, "a few hundred keys");
    let twice_every = seeds::from_environment(TWICE);
    let play_one = |seed| {
        let (reached, hash) = play(seed);
        if twice_every.is_some_and(|every| seed.is_multiple_of(every)) {
            replay::demand_of_cluster(seed, hash, &reached);
        }
        reached
    };
    let mut reached = seeds::play("clusters_in_trouble", FEW, u64::MAX, play_one);
    // Each change of the code gives the seeds another course, and a few may lack a rare event.
    while (FEW..4 * FEW).contains(&reached.get("seeds")) && !reached.has_all() {
        let next = seeds::from_environment("PINION_SIM_FROM").unwrap_or(1) + reached.get("seeds");
        reached += seeds::over(
            &seeds::CampaignName::Seeds("clusters_in_trouble"),
            next..next + 2,
            play_one,
        );
    }
    println!("{reached}");
    println!("{}", reached.cost());
    // One seed that is played again need not have everything.
    if reached.get("seeds") >= FEW {
        reached.demand_all();
        let is_optimised =
            !cfg!(debug_assertions) || seeds::from_environment("PINION_SIM_OPTIMISED") == Some(1);
        assert!(
            !is_optimised || reached.speed() >= SPEED_MIN,
            "the simulator is slower than {SPEED_MIN} times the clock"
        );
    }
}
