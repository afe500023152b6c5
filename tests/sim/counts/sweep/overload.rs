//! Large puts at three times the capacity. The stores must keep most of their rate, and nearly
//! every caller must learn what has become of its put.
//!
//! The calls have the clients' default timeout, and the disks are slow. A simulated core takes as
//! long to drop the bytes of a refused put as to work on them, which a real one does many times
//! faster than a usual disk writes. Slow disks restore that ratio.

use super::super::offered::{self, EndedCall, MakeCall, Outcome};
use super::point::Point;
use super::workload::{Clients, Routing, TIMEOUT};
use pinion_client::Error;
use pinion_runtime::sleep;
use std::cell::Cell;
use std::fmt;
use std::rc::Rc;
use std::time::Duration;

pub(super) const DISK_BYTES_PER_SECOND: u64 = 25 << 20;
const OFFERED_TIMES: f64 = 3.0;
const SUCCESSES_MIN: f64 = 0.7;
const UNDETERMINED_MAX: f64 = 0.02;

pub(super) struct Overloaded {
    pub(super) successes: u64,
    pub(super) successes_per_second: f64,
    pub(super) longest_wait: Duration,
    capacity: f64,
    /// The share of the offered calls.
    undetermined: f64,
}

/// The successes a second of a closed loop.
pub(super) async fn capacity(point: &Point, clients: &Rc<Clients>) -> f64 {
    let puts = (0..point.connections).map(|client| put(clients, client));
    let put = in_turn(puts.collect());
    // A bare connection repeats no call that a busy store has refused. A disk that is saturated for
    // seconds can also cost a leader its region, and the puts in its log are then undetermined.
    let patient: MakeCall = Rc::new(move |timeout| {
        let put = put.clone();
        Box::pin(async move {
            loop {
                match put(timeout).await {
                    Outcome::Failed | Outcome::Unknown => sleep(TIMEOUT / 100).await,
                    outcome => return outcome,
                }
            }
        })
    });
    // A log writes its first segments twice, because it fills them with zeros.
    offered::capacity_over(&patient, point.callers, 2 * TIMEOUT).await;
    offered::capacity_over(&patient, point.callers, measured_for(point)).await
}

/// A load lasts for several flushes and compactions. Those of the largest records take longest.
fn measured_for(point: &Point) -> Duration {
    if point.workload.value_bytes > 1 << 20 { 8 * TIMEOUT } else { 2 * TIMEOUT }
}

#[expect(clippy::cast_precision_loss, reason = "the counts are small")]
pub(super) async fn offer(point: &Point, clients: &Rc<Clients>, capacity: f64) -> Overloaded {
    let puts = (0..point.connections).map(|client| match point.workload.route {
        Routing::Routed => put(clients, client),
        // A bare connection has no window, so this stands for that of a thin client.
        Routing::Through if point.workload.value_bytes < 1 << 20 => {
            offered::bounded::<64>(put(clients, client))
        }
        Routing::Through => offered::bounded::<2>(put(clients, client)),
    });
    let steady = TIMEOUT..TIMEOUT + measured_for(point);
    let phase = (OFFERED_TIMES * capacity, steady.end);
    let calls = offered::offer_within(TIMEOUT, &in_turn(puts.collect()), &[phase]).await;
    let count = |is_counted: &dyn Fn(&EndedCall) -> bool| {
        calls.iter().filter(|call| is_counted(call)).count()
    };
    let is_success = |call: &EndedCall| call.outcome == Outcome::Done && call.took <= TIMEOUT;
    let in_steady = count(&|call| is_success(call) && steady.contains(&(call.due + call.took)));
    Overloaded {
        successes: count(&is_success) as u64,
        successes_per_second: in_steady as f64 / measured_for(point).as_secs_f64(),
        longest_wait: calls.iter().map(|call| call.took).max().unwrap(),
        capacity,
        undetermined: count(&|call| call.outcome == Outcome::Unknown) as f64 / calls.len() as f64,
    }
}

fn put(clients: &Rc<Clients>, client: usize) -> MakeCall {
    let clients = clients.clone();
    Rc::new(move |timeout| {
        let clients = clients.clone();
        Box::pin(async move {
            match clients.run(client as u64, timeout).await {
                Err(Error::Failed(error)) if error.may_be_done() => Outcome::Unknown,
                result => Outcome::of(&result, timeout),
            }
        })
    })
}

pub(super) fn in_turn(calls: Vec<MakeCall>) -> MakeCall {
    let next = Cell::new(0);
    Rc::new(move |timeout| calls[next.replace(next.get() + 1) % calls.len()](timeout))
}

impl Overloaded {
    pub(super) fn failure(&self) -> Option<String> {
        if self.successes_per_second < SUCCESSES_MIN * self.capacity {
            return Some("too few succeed".to_owned());
        }
        (self.undetermined > UNDETERMINED_MAX).then(|| "too many are undetermined".to_owned())
    }
}

impl fmt::Display for Overloaded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let share = self.successes_per_second / self.capacity;
        write!(f, "{share:.2} of the capacity, {:.1} % undetermined", 100.0 * self.undetermined)
    }
}
