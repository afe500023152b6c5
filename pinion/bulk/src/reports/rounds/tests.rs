//! The error rates of the verdict, under noise like that of a shared machine.

use super::*;
use serde_json::json;

const PAIRS: usize = 400;

/// Noise in the logarithm of latency: a drift over seconds that both sides share, a drift of each
/// side, and jumps with a heavy tail, which hit p99 hardest.
struct Machine {
    random: fastrand::Rng,
    scale: f64,
    drifts: [f64; 3],
}

impl Machine {
    fn round(&mut self, side: usize, factor: f64) -> Sample {
        for (drift, step) in self.drifts.iter_mut().zip([0.02, 0.02, 0.2]) {
            *drift = *drift * 0.93 + (self.random.f64() - 0.5) * step;
        }
        // Pareto's distribution with the exponent 2.5, of which the latency is the exponential.
        let jump = ((1.0 - self.random.f64()).powf(-0.4) - 1.0).min(12.0);
        let drift = self.drifts[side] + self.drifts[2];
        let of = |weight: f64| 100.0 * factor * ((drift + jump * weight) * self.scale).exp();
        let (p50, mean, p99) = (of(0.05), of(0.15), 3.0 * of(0.4));
        let calls = 1e5 / mean;
        Sample { seconds: 0.1, operations: calls, calls, mean, p50, p99, max: 2.0 * p99 }
    }
}

/// Plays a comparison with three early looks. `factor` gives the latency of a side's round.
fn compare(seed: u64, scale: f64, factor: impl Fn(usize, usize) -> f64) -> Answer {
    let mut machine = Machine { random: fastrand::Rng::with_seed(seed), scale, drifts: [0.0; 3] };
    // Small histograms keep the test quick.
    let mut sides = [(); 2].map(|()| Series { calls: Histogram::new(2).unwrap(), ..Series::new() });
    for turn in 1..=PAIRS / ROUNDS_IN_TURN {
        for side in [turn % 2, 1 - turn % 2].into_iter().flat_map(|side| [side; ROUNDS_IN_TURN]) {
            let sample = machine.round(side, factor(side, sides[side].samples.len()));
            for (latency, calls) in [(sample.p50, 98), (sample.p99, 2)] {
                let latency = Duration::from_secs_f64(latency).as_secs();
                sides[side].calls.record_n(latency, calls).unwrap();
            }
            sides[side].samples.push(sample);
        }
        if [PAIRS / 8, PAIRS / 4, PAIRS / 2].contains(&(turn * ROUNDS_IN_TURN)) {
            let answer = Judgement::new(sides.each_ref(), 10.0, Look::Early).answer;
            if answer != Answer::TooNoisy {
                return answer;
            }
        }
    }
    Judgement::new(sides.each_ref(), 10.0, Look::Last).answer
}

/// How many of 100 comparisons say "not slower" and "slower".
fn percentages(scale: f64, factor: f64) -> [usize; 2] {
    let answers: Vec<_> =
        (0..100).map(|seed| compare(seed, scale, |side, _| [1.0, factor][side])).collect();
    let counts = [Answer::NotSlower, Answer::Slower]
        .map(|wanted| answers.iter().filter(|answer| **answer == wanted).count());
    println!("noise {scale}, factor {factor}: {counts:?}");
    counts
}

#[test]
fn equal_sides_are_not_called_slower() {
    assert!(matches!(percentages(1.0, 1.0), [80..=100, 0]));
    assert!(matches!(percentages(3.0, 1.0), [_, 0]));
}

#[test]
fn a_loss_of_30_percent_never_passes() {
    assert!(matches!(percentages(1.0, 1.3), [0, 98..=100]));
    assert!(matches!(percentages(3.0, 1.3), [0, 80..=100]));
}

#[test]
fn a_loss_at_the_margin_gets_few_verdicts_despite_the_early_looks() {
    assert!(matches!(percentages(1.0, 1.1), [0..=3, 0..=11]));
}

#[test]
fn rare_long_stalls_do_not_pass() {
    let stalls = |side, round| if side == 1 && round % 100 == 30 { 5000.0 } else { 1.0 };
    assert!((0..10).all(|seed| compare(seed, 0.5, stalls) != Answer::NotSlower));
}

#[test]
fn work_that_the_candidate_leaves_to_the_baseline_does_not_pass() {
    let left = |side, round| if side == 1 || round % ROUNDS_IN_TURN == 0 { 1.15 } else { 1.0 };
    assert!((0..10).all(|seed| compare(seed, 0.1, left) == Answer::TooNoisy));
}

#[test]
fn one_rate_with_lost_calls_or_absent_records_decides() {
    for (field, answer) in [
        ("busy", Answer::NotSlower),
        ("missed", Answer::TooNoisy),
        ("errors", Answer::NotComparable),
        ("not_found", Answer::NotComparable),
    ] {
        let mut rounds = Rounds::new(vec![json!({}); 2], &[Some(100), Some(200)], 10.0);
        let mut calls = histogram();
        calls.record_n(100, 100).unwrap();
        for (side, step) in [(0, 0), (0, 1), (1, 0), (1, 1)].repeat(8) {
            let mut summary = json!({ "seconds": 1.0, "operations": 100, "not_found": 0 });
            summary[field] = (side * step * 9).into();
            let latencies = [("read".to_owned(), calls.clone())].into();
            rounds.add(side, step, &Round { summary, latencies }).unwrap();
        }
        assert_eq!(rounds.judge(0, Look::Last).unwrap().answer, Answer::NotSlower);
        assert_eq!(rounds.answer(Look::Last), Some(answer), "{field}");
    }
}

#[test]
fn a_loss_stands_if_the_workload_removes_records_and_a_busy_client_is_named() {
    for (removes, latency, answer) in [
        (true, 200, Answer::Slower),
        (true, 100, Answer::NotComparable),
        (false, 200, Answer::NotComparable),
    ] {
        let mut rounds = Rounds::new(vec![json!({}); 2], &[None], 10.0);
        for (side, latency, busy) in [(0, 100, 0.9), (1, latency, 0.8)].repeat(8) {
            let mut calls = histogram();
            calls.record_n(latency, 100).unwrap();
            let summary = json!({
                "seconds": 1.0, "operations": 100, "not_found": side * 9,
                "removes": removes, "client_busy": busy,
            });
            let latencies = [("read".to_owned(), calls)].into();
            rounds.add(side, 0, &Round { summary, latencies }).unwrap();
        }
        assert_eq!(rounds.answer(Look::Last), Some(answer));
        let said = rounds.warnings().concat();
        assert!(said.contains("found nothing, but") && said.matches("% busy").count() == 1);
    }
}

#[test]
fn rounds_in_which_the_client_decides_a_figure_are_counted() {
    let mut rounds = Rounds::new(vec![json!({})], &[Some(1000)], 10.0);
    for held_us in [0, 100_000, 0] {
        let summary = json!({ "seconds": 1.0, "operations": 1000, HELD: held_us });
        let latencies = crate::reports::attribution::tests::late_reads(20);
        rounds.add(0, 0, &Round { summary, latencies }).unwrap();
    }
    let said = rounds.warnings().concat();
    assert!(
        said.contains("p99 at 1000/s in 2 of 3 rounds; in those it is at most 1.00ms"),
        "{said}"
    );
    assert!(!said.contains("p50"), "{said}");
}
