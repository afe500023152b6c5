//! Goes through all states that can be reached, the nearest first.

use super::state::{Model, State};
use super::steps::{Label, Steps};
use foldhash::quality::FixedState;
use pinion_types::map::HashMap;
use std::collections::{BTreeSet, VecDeque};
use std::hash::BuildHasher;
use std::time::{Duration, Instant};

/// What an exploration has found.
pub(crate) struct Report {
    pub(crate) states: usize,
    pub(crate) is_complete: bool,
    /// The kinds of steps that were taken.
    pub(crate) steps: BTreeSet<&'static str>,
    /// What is wrong, and the shortest way there.
    pub(crate) wrong: Option<(&'static str, Vec<Label>)>,
}

/// States that are known, by their hashes, with the number of the state before.
#[derive(Default)]
struct Visited {
    numbers: HashMap<u64, u32>,
    before: Vec<(u32, Label)>,
    steps: BTreeSet<&'static str>,
}

impl Visited {
    /// The number of a state, if it is new.
    fn add(&mut self, state: &State, before: u32, label: Label) -> Result<u32, u32> {
        self.steps.insert(label.0);
        let number = u32::try_from(self.before.len()).unwrap();
        let known = *self.numbers.entry(FixedState::default().hash_one(state)).or_insert(number);
        if known != number {
            return Err(known);
        }
        self.before.push((before, label));
        Ok(number)
    }

    fn way_to(&self, mut number: u32) -> Vec<Label> {
        let mut way = Vec::new();
        while number != 0 {
            let (before, label) = self.before[number as usize];
            way.push(label);
            number = before;
        }
        way.reverse();
        way
    }
}

/// Explores until all is seen, something is wrong, or the time is over. Then it also looks whether
/// every state can come to an end.
#[expect(clippy::disallowed_methods, reason = "the explorer itself runs in real time")]
pub(crate) fn explore(model: &Model, time: Duration) -> Report {
    let begun = Instant::now();
    let mut known = Visited::default();
    let mut queue = VecDeque::from([(model.initial(), 0)]);
    known.add(&queue[0].0, 0, ("", 0, 0)).unwrap();
    let (mut edges, mut ends) = (Vec::new(), Vec::new());
    while let Some((state, number)) = queue.pop_front() {
        let report = |known: &Visited, wrong: Option<&'static str>, at: u32| Report {
            states: known.before.len(),
            is_complete: false,
            steps: known.steps.clone(),
            wrong: wrong.map(|wrong| (wrong, known.way_to(at))),
        };
        if begun.elapsed() > time {
            return report(&known, None, 0);
        }
        let mut steps = Steps::default();
        model.next(&state, &mut steps);
        if state.is_over() {
            ends.push(number);
        } else if steps.0.is_empty() {
            return report(&known, Some("nothing can happen, and something is left to do"), number);
        }
        for (next, label) in steps.0 {
            let next_number = match known.add(&next, number, label) {
                Err(number) => number,
                Ok(number) => {
                    if let Some(wrong) = model.check(&next) {
                        return report(&known, Some(wrong), number);
                    }
                    queue.push_back((next, number));
                    number
                }
            };
            edges.push((next_number, number));
        }
    }
    let states = known.before.len();
    let stuck = without_end(edges, ends, states);
    let wrong = stuck.map(|stuck| ("from here, no order of steps ends all", known.way_to(stuck)));
    Report { states, is_complete: true, steps: known.steps, wrong }
}

/// The first state from which no end can be reached. Edges lead from the second to the first.
fn without_end(mut edges: Vec<(u32, u32)>, mut ends: Vec<u32>, states: usize) -> Option<u32> {
    edges.sort_unstable();
    let mut can_end = vec![false; states];
    for end in &ends {
        can_end[*end as usize] = true;
    }
    while let Some(state) = ends.pop() {
        let from = edges.partition_point(|edge| edge.0 < state);
        for (_, before) in edges[from..].iter().take_while(|edge| edge.0 == state) {
            if !std::mem::replace(&mut can_end[*before as usize], true) {
                ends.push(*before);
            }
        }
    }
    can_end.iter().position(|can| !can).map(|state| u32::try_from(state).unwrap())
}
