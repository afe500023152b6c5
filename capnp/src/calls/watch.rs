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
pub use position::{CatchUp, Keys, LogPlace, Piece, Position};

use crate::generated::watch_capnp as schema;
use crate::interface::interface;
use std::time::Duration;

/// How long a call waits for a change at most. A reader notices a lost store by the missing answer.
pub const WAIT_MAX: Duration = Duration::from_secs(1);

interface! {
    /// The calls of watches, as a store serves them.
    pub trait WatchService serves Watch(schema::watch::Client) by pub(crate) enum WatchCall {
        /// The next changes of a range.
        @0 next(Next, room);
        /// The next changes of pieces.
        @1 read(ReadPieces, room);
        /// Waits until one of some pieces has something to read.
        @2 wait(WaitForPieces);
    }
}

/// Names the interface `Watch`.
pub enum Watch {}

/// The service of a server without watches.
#[derive(Clone, Copy, Debug, Default)]
pub struct NoWatches;

impl WatchService for NoWatches {}
