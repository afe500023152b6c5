//! The rows of `cargo xtask bench callers`, with their bounds.

use crate::bounds::Bound;
use crate::cost::{CLIENT_TIME, Figure, RATE, TIME};

/// With one call in flight, this is how long a call takes.
const LONE_TIME: Figure = Figure("us a call", 1, |it| 1e6 / it.rate);

/// What a row is compared with.
#[derive(Clone, Copy)]
pub(super) enum Base {
    /// The same program with the earlier commit's client and store.
    Before,
    /// This library on Valkey.
    Valkey(&'static str),
}

pub(super) struct Row {
    pub(super) name: &'static str,
    /// The folder of its program in benches/clients. The next four are that program's arguments.
    pub(super) language: &'static str,
    pub(super) library: &'static str,
    pub(super) operation: &'static str,
    pub(super) in_flight: usize,
    pub(super) count: usize,
    pub(super) regions: &'static [usize],
    pub(super) base: Base,
    /// The bounds of its figures, as ratios of those of the base.
    pub(super) ratios: &'static [(Figure, Bound)],
    /// A count that the program prints, and its bound.
    pub(super) counted: Option<(&'static str, Bound)>,
}

const TRANSFER: Row = Row {
    name: "tokio-transfer",
    language: "tokio",
    library: "pinion",
    operation: "transfer",
    in_flight: 64,
    count: 10_000,
    regions: &[1, 64],
    base: Base::Before,
    ratios: &[(CLIENT_TIME, Bound::new(0.5, 0.25))],
    counted: None,
};

const GET: Row = Row {
    name: "tokio-get",
    operation: "get",
    in_flight: 256,
    count: 300_000,
    base: Base::Valkey("redis-rs"),
    ratios: &[(CLIENT_TIME, Bound::new(0.7, 0.4)), (RATE, Bound::new(1.2, 2.0).of_rate())],
    counted: Some(("allocations", Bound::new(2.0, 1.2))),
    ..TRANSFER
};

const LONE: Row = Row { in_flight: 1, ratios: &[(LONE_TIME, Bound::new(1.1, 0.8))], ..TRANSFER };

pub(super) const ROWS: &[Row] = &[
    GET,
    Row {
        name: "tokio-put",
        operation: "put",
        count: 150_000,
        ratios: &[(CLIENT_TIME, Bound::new(0.7, 0.4))],
        counted: None,
        ..GET
    },
    TRANSFER,
    Row { name: "tokio-batch-transfer", operation: "batch-transfer", ..TRANSFER },
    Row { name: "tokio-lone-get", operation: "get", count: 5000, ..LONE },
    Row { name: "tokio-lone-transfer", count: 600, ..LONE },
    Row {
        name: "tokio-zipfian",
        operation: "zipfian",
        count: 3000,
        ratios: &[(RATE, Bound::new(0.95, 1.2).of_rate())],
        ..TRANSFER
    },
    Row {
        name: "go-transfer",
        language: "go",
        ratios: &[(TIME, Bound::new(0.7, 0.45))],
        ..TRANSFER
    },
    Row {
        name: "go-read",
        language: "go",
        operation: "read",
        count: 60_000,
        ratios: &[(TIME, Bound::new(0.45, 0.2))],
        ..TRANSFER
    },
    Row {
        name: "go-large",
        language: "go",
        operation: "large",
        in_flight: 32,
        count: 32,
        ratios: &[],
        counted: Some(("tries", Bound::new(2.0, 1.2))),
        ..TRANSFER
    },
    Row {
        name: "python-async",
        language: "python",
        library: "pinion-async",
        count: 2500,
        ratios: &[(CLIENT_TIME, Bound::new(0.55, 0.3))],
        ..TRANSFER
    },
    Row {
        name: "python-blocking",
        language: "python",
        library: "pinion-blocking",
        count: 2000,
        ratios: &[(CLIENT_TIME, Bound::new(1.0, 0.5))],
        ..TRANSFER
    },
];
