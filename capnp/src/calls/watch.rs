//! Calls of watches.
//!
//! - `event`: a change of a key;
//! - `position`: how far a reader has come;
//! - `next`: the call for readers who know no regions;
//! - `pieces`: the calls for the regions of one core.

mod event;
mod next;
mod pieces;
mod position;

pub use event::{Event, EventKind};
pub use next::{Next, Stop, WatchBatch, WatchFrom, WatchRange};
pub use pieces::{Advanced, PIECES_MAX, PieceResults, Pieces, ReadPieces, WaitForPieces};
pub use position::{CatchUp, Keys, LogPosition, Piece, Position};

use crate::generated::watch_capnp as schema;
use crate::number_methods;
use std::time::Duration;

/// How long a call waits for a change at most. A reader notices a lost store by the missing answer.
pub const WAIT_MAX: Duration = Duration::from_secs(1);

/// Hands the table of the methods of [`Watch`] to a macro: see [`interface`](crate::interface).
#[macro_export]
macro_rules! watch_methods {
    ($expand:ident, $header:tt) => {
        $expand! {
            $header
            /// The next changes of a range.
            @0 next(Next, call_context) { need: SomeKey(Read), counted: Watch, cancel: Always };
            /// The next changes of pieces.
            @1 read(ReadPieces, call_context) { need: AllKeys, hold: Long, cancel: Always };
            /// Waits until one of some pieces has something to read.
            @2 wait(WaitForPieces) { need: AllKeys, cancel: Always };
        }
    };
}

watch_methods!(number_methods, (Watch, schema::watch::Client));

/// Names the interface `Watch`.
#[derive(Clone, Copy, Debug)]
pub struct Watch;
