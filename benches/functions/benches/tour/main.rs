//! A tour of the product, from the log to a cluster, with a module for each subject. The Raft
//! round is in propose.rs.
//!
//! A benchmark sets up only when criterion runs it, and checks the result of its work. Work that
//! waits for a disk or a socket is timed by the wall clock, and other work by processor time.
#![expect(clippy::unwrap_used, reason = "a benchmark fails by panicking")]

mod capnp;
mod cluster;
mod executor;
mod log;
mod rkyv;
mod scheduler;
#[path = "../shared/mod.rs"]
mod shared;
mod stores;
mod tree;
mod txn;

use shared::{ProcessorTime, settings};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() {
    // The program `pinion` runs without huge pages too, if the kernel knows this call.
    let _ = rustix::thread::disable_transparent_huge_pages(true);
    let mut wall = settings().configure_from_args();
    let mut processor = settings().with_measurement(ProcessorTime).configure_from_args();
    log::benches(&mut wall);
    tree::benches(&mut wall);
    txn::benches(&mut processor);
    rkyv::benches(&mut processor);
    capnp::benches(&mut wall);
    scheduler::benches(&mut processor);
    cluster::benches(&mut wall);
    wall.final_summary();
}
