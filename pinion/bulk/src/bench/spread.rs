//! Chooses the connection of each paced call.
//!
//! Calls that start together take one connection, so that they share a packet. Each such group goes
//! to the connection that has had the fewest calls. Taking turns would not be even: the sizes of
//! the groups can repeat with the same period as the connections.

use pinion_runtime::Instant;
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::time::Duration;

/// The most calls in a group. A longer one would save little more.
const GROUP_MAX: usize = 128;
/// On a thread with time to spare, the calls of a group are due within this time. So a low rate
/// uses all connections even if the client is late.
const GROUP_SPAN_MAX: Duration = Duration::from_micros(500);

pub(super) struct Spread {
    /// The most calls in flight on one connection.
    depth: usize,
    connections: Vec<ConnectionCounts>,
    /// The connections that can take a call, each after its calls so far. The group's is not here.
    ready: BinaryHeap<Reverse<(u64, usize)>>,
    /// The connection of the open group.
    current: Option<usize>,
    group_calls: usize,
    /// Calls that are due from then on are not part of the open group.
    group_end: Instant,
}

#[derive(Clone, Copy, Default)]
struct ConnectionCounts {
    calls: u64,
    in_flight: usize,
}

impl Spread {
    pub(super) fn new(connections: usize, depth: usize) -> Self {
        Self {
            depth,
            connections: vec![ConnectionCounts::default(); connections],
            ready: (0..connections).map(|connection| Reverse((0, connection))).collect(),
            current: None,
            group_calls: 0,
            group_end: Instant::default(),
        }
    }

    /// The most calls that can share a connection when they start together.
    pub(super) fn group_max(&self) -> usize {
        self.depth.min(GROUP_MAX)
    }

    /// The connection of a call that starts now. Some connection must have capacity for it.
    pub(super) fn take(&mut self, planned: Instant, is_busy: bool) -> usize {
        if !is_busy && planned >= self.group_end {
            self.end_group();
        }
        let connection = self.current.unwrap_or_else(|| {
            self.group_calls = 0;
            self.group_end = planned + GROUP_SPAN_MAX;
            self.ready.pop().expect("the pacer bounds the calls in flight").0.1
        });
        let counts = &mut self.connections[connection];
        counts.calls += 1;
        counts.in_flight += 1;
        self.current = (counts.in_flight < self.depth).then_some(connection);
        self.group_calls += 1;
        if self.group_calls == GROUP_MAX {
            self.end_group();
        }
        connection
    }

    /// Notes that a call of the connection has ended.
    pub(super) fn give_back(&mut self, connection: usize) {
        let counts = &mut self.connections[connection];
        if counts.in_flight == self.depth {
            self.ready.push(Reverse((counts.calls, connection)));
        }
        counts.in_flight -= 1;
    }

    /// Lets the next call choose its connection anew.
    pub(super) fn end_group(&mut self) {
        if let Some(connection) = self.current.take() {
            self.ready.push(Reverse((self.connections[connection].calls, connection)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn group(spread: &mut Spread, calls: usize) -> Vec<usize> {
        spread.end_group();
        (0..calls).map(|_| spread.take(Instant::default(), false)).collect()
    }

    #[test]
    fn a_group_shares_a_connection_and_all_connections_get_as_many_calls() {
        let mut spread = Spread::new(2, usize::MAX);
        let mut calls = [0_usize; 2];
        for size in [1, 9].repeat(100) {
            let taken = group(&mut spread, size);
            assert_eq!(taken, vec![taken[0]; size]);
            calls[taken[0]] += size;
        }
        assert!(calls[0].abs_diff(calls[1]) <= 9, "{calls:?}");
    }

    #[test]
    fn lone_calls_take_turns_and_a_backlog_is_divided() {
        let mut spread = Spread::new(3, usize::MAX);
        assert_eq!([(); 6].map(|()| group(&mut spread, 1)[0]), [0, 1, 2, 0, 1, 2]);
        assert_eq!(group(&mut spread, 2 * GROUP_MAX), [[0; GROUP_MAX], [1; GROUP_MAX]].concat());
    }

    #[test]
    fn late_calls_of_a_low_rate_take_turns_unless_the_thread_is_busy() {
        let mut spread = Spread::new(3, usize::MAX);
        let due = |millis: u64| Instant::default() + Duration::from_millis(millis);
        assert_eq!([0, 1, 2, 3].map(|millis| spread.take(due(millis), false)), [0, 1, 2, 0]);
        assert_eq!([4, 5].map(|millis| spread.take(due(millis), true)), [0, 0]);
    }

    #[test]
    fn no_connection_exceeds_its_depth() {
        let mut spread = Spread::new(2, 2);
        assert_eq!(group(&mut spread, 4), [0, 0, 1, 1]);
        spread.give_back(1);
        spread.give_back(1);
        assert_eq!(group(&mut spread, 2), [1, 1]);
    }
}
