//! The backend on io_uring. Each core has a glommio executor, which runs the core's loop and its
//! helper thread, and a ring of its own for sockets, files and sleep.
//!
//! glommio is named in this folder and nowhere else.

pub(crate) mod check;
pub(crate) mod executor;
pub(crate) mod fs;
mod helper;
pub(crate) mod locked_memory;
pub(crate) mod net;
mod read_buffers;
mod ring;
pub(crate) mod ticker;
