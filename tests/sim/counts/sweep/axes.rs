//! What the sweep varies. An axis is a function from the usual point to the steps of a row.

use super::events::Event;
use super::marks::Bounds;
use super::overload;
use super::point::{Load, Point};
use super::workload::{LARGE_BYTES, Operation, Routing, TransferExtra};

/// A point of a row.
pub(super) struct AxisStep {
    pub(super) label: String,
    pub(super) point: Point,
    /// The index of the earlier step with which this one is compared.
    pub(super) neighbour: usize,
    pub(super) bounds: Bounds,
}

/// Steps of which each is compared with the one before it.
fn steps<T: Copy>(
    usual: Point,
    values: &[T],
    bounds: Bounds,
    set: impl Fn(&mut Point, T) -> String,
) -> Vec<AxisStep> {
    let step = |(index, value): (usize, &T)| {
        let mut point = usual;
        let label = set(&mut point, *value);
        AxisStep { label, point, neighbour: index.saturating_sub(1), bounds }
    };
    values.iter().enumerate().map(step).collect()
}

/// Once the stores are busy, the wait grows with the callers.
pub(super) fn callers(usual: Point) -> Vec<AxisStep> {
    let bounds = Bounds { wait: 6.0, ..Bounds::FLAT };
    steps(usual, &[1, 4, 16, 64, 256, 1024, 4096], bounds, |point, callers| {
        point.callers = callers;
        point.workload.records = 16_384;
        point.load = Load::Closed { operations: 200 + 4 * callers as u64 };
        format!("{callers} callers")
    })
}

/// Calls for different regions share less, so the work may grow, but by less than the regions do.
pub(super) fn regions(usual: Point) -> Vec<AxisStep> {
    let bounds = Bounds { work: 3.0, rate: 3.0, ..Bounds::FLAT };
    steps(usual, &[1, 4, 16, 64, 256], bounds, |point, regions| {
        point.regions = regions;
        format!("{regions} regions")
    })
}

/// Each figure may grow with the bytes.
pub(super) fn value_size(usual: Point) -> Vec<AxisStep> {
    let bounds = Bounds { work: 5.0, rate: 5.0, wait: 6.0 };
    let sizes = [16, 64, 256, 1 << 10, 4 << 10, 16 << 10, 64 << 10, 256 << 10];
    steps(usual, &sizes, bounds, |point, bytes| {
        point.callers = 16;
        point.workload.value_bytes = bytes;
        point.workload.records = 128;
        point.load = Load::Closed { operations: 200 };
        format!("{bytes} bytes")
    })
}

/// Transfers also add to one key. They take turns, so only their wait grows with the callers.
pub(super) fn shared_key(usual: Point) -> Vec<AxisStep> {
    let bounds = Bounds { work: 3.0, wait: 8.0, ..Bounds::FLAT };
    steps(usual, &[1, 4, 16, 64], bounds, |point, callers| {
        point.callers = callers;
        point.workload.besides = TransferExtra::Counts;
        point.load = Load::Closed { operations: 200 };
        format!("{callers} callers")
    })
}

/// Transfers also put large values. Each figure may grow with the bytes.
pub(super) fn transaction_size(usual: Point) -> Vec<AxisStep> {
    let bounds = Bounds { work: 5.0, rate: 5.0, wait: 6.0 };
    steps(usual, &[1, 4, 16, 64], bounds, |point, puts| {
        point.callers = 16;
        point.workload.besides = TransferExtra::Puts(puts);
        point.load = Load::Closed { operations: 32 };
        format!("{} KiB", (puts * LARGE_BYTES) >> 10)
    })
}

/// The memory shrinks beneath 4 MiB of records, or beneath about as many bytes of small puts.
pub(super) fn memory(usual: Point) -> Vec<AxisStep> {
    let bounds = Bounds { work: 1.6, rate: 1.6, ..Bounds::FLAT };
    steps(usual, &[96, 24, 6, 2], bounds, |point, mebibytes| {
        point.memory_bytes = mebibytes << 20;
        // Replication and forwarding would hide the cost of the storage.
        point.stores = 1;
        if point.workload.operation == Operation::Put {
            point.callers = 1024;
            point.load = Load::Closed { operations: 24_000 };
        } else {
            point.workload.value_bytes = 1 << 10;
            point.load = Load::Closed { operations: 3000 };
        }
        format!("{mebibytes} MiB")
    })
}

/// An overload must leave 0.7 of the successes at the capacity. The deadlines bound the wait.
pub(super) fn offered_load(usual: Point) -> Vec<AxisStep> {
    const PERCENTS: [u32; 5] = [50, 100, 150, 200, 300];
    const AT_CAPACITY: usize = 1;
    let bounds = Bounds { rate: 1.0 / 0.7, wait: Bounds::ANY, ..Bounds::FLAT };
    let mut steps = steps(usual, &PERCENTS, bounds, |point, percent| {
        // Slow cores need few calls, and many records keep the transfers apart.
        point.slowdown = if point.workload.operation == Operation::Transfer { 20 } else { 60 };
        point.stores = 1;
        point.workload.records = 8192;
        point.load = Load::Offered { percent };
        format!("{percent} %")
    });
    for step in &mut steps {
        step.neighbour = step.neighbour.min(AT_CAPACITY);
    }
    steps
}

/// More and more programs make transfers that collide. Each overload is compared with the same
/// programs at their capacity.
pub(super) fn programs(usual: Point) -> Vec<AxisStep> {
    let bounds = Bounds { work: Bounds::ANY, rate: 1.0 / 0.7, wait: Bounds::ANY };
    let loads: Vec<(u16, u32)> = [1, 8, 64, 256].map(|it| [(it, 100), (it, 300)]).concat();
    let mut steps = steps(usual, &loads, bounds, |point, (programs, percent)| {
        point.slowdown = 20;
        point.stores = 1;
        point.connections = programs.into();
        point.programs = programs.into();
        point.callers = 256;
        point.workload.records = 8192;
        point.workload.besides = TransferExtra::Collides;
        point.load = Load::Offered { percent };
        format!("{programs} programs, {percent} %")
    });
    for (index, step) in steps.iter_mut().enumerate() {
        step.neighbour = index - index % 2;
    }
    steps
}

/// More and more programs share an overload of puts of so many bytes. No point is compared.
pub(super) fn connections(usual: Point, value_bytes: usize) -> Vec<AxisStep> {
    let bounds = Bounds { work: Bounds::ANY, rate: Bounds::ANY, wait: Bounds::ANY };
    steps(usual, &[1, 8, 64, 256, 1000], bounds, |point, connections| {
        point.connections = connections;
        point.stores = if point.workload.route == Routing::Routed { 1 } else { 3 };
        point.regions = 4;
        point.callers = ((16 << 20) / value_bytes).max(4);
        point.workload.value_bytes = value_bytes;
        point.workload.records = 16;
        point.disk_bytes_per_second = overload::DISK_BYTES_PER_SECOND;
        if point.stores > 1 && value_bytes > 1 << 20 {
            // Otherwise two puts make a disk count as slow, and its leaders keep moving.
            point.disk_bytes_per_second *= 2;
        }
        point.load = Load::Overload;
        format!("{connections} connections")
    })
}

/// Each event is compared with none, and a split with full memtables with one without. Only the
/// wait is judged: the event's own work would count as that of the few operations.
pub(super) fn events(usual: Point, events: &[Event]) -> Vec<AxisStep> {
    let bounds = Bounds { work: Bounds::ANY, rate: Bounds::ANY, ..Bounds::FLAT };
    let mut steps = steps(usual, events, bounds, |point, event| {
        point.cores = 2;
        point.callers = 4;
        point.workload.records = 512;
        point.load = Load::During(event);
        format!("{event:?}")
    });
    for (step, event) in steps.iter_mut().zip(events) {
        let neighbour = if *event == Event::SplitFull { Event::SplitEmpty } else { Event::Nothing };
        step.neighbour = events.iter().position(|it| *it == neighbour).unwrap();
    }
    steps
}
