//! One ring for each core, where glommio wants three.
//!
//! glommio opens two rings for operations that complete by themselves, and at each turn of its
//! reactor it sets and cancels timers on both: a lone durable put took 15 calls of
//! `io_uring_enter`. It has no setting for that. But its C library makes the three system calls
//! through functions of its own, and a binary that is linked with `--wrap` for them (`build.rs`)
//! calls the functions here instead. They give glommio rings that are only memory ([`guest`]), take
//! its timers out, and hand the rest to one ring of the kernel's ([`core_ring`]). A turn
//! then takes one system call, and none while there is other work. Connected sockets
//! ([`stream`], [`sockets`]), small [`reads`] and synced [`writes`] use that ring directly.
//!
//! The seam is the kernel's interface, which does not change: a newer glommio may use other
//! operations, and they go to the kernel as they are. Its third ring, for devices that are polled,
//! is the kernel's own.
//!
//! A binary that is linked without it, or that runs on a kernel older than Linux 6.1, works as
//! glommio left it, at a higher cost.

mod core_ring;
mod guest;
mod reads;
mod sockets;
mod stream;
mod writes;

use super::fs::{Buffer, File};
use crate::lanes::Next;
use core_ring::CoreRing;
use guest::Parameters;
pub(super) use reads::{Read, ReadBytes};
use std::cell::RefCell;
use std::ffi::{c_int, c_long, c_uint, c_void};
use std::io;
use std::marker::PhantomData;
use std::task::Waker;
pub(super) use stream::Stream;

/// A ring that is polled for completions; linux/io_uring.h.
const SETUP_IOPOLL: u32 = 1 << 0;
/// `opcode`s of io_uring_register(2).
const REGISTER_BUFFERS: c_uint = 0;
const UNREGISTER_BUFFERS: c_uint = 1;

thread_local! {
    static STATE: RefCell<State> = const { RefCell::new(State::Off) };
}

enum State {
    /// No executor of ours is on this thread.
    Off,
    /// An executor begins; its first ring is not open yet.
    Beginning,
    On(Box<CoreRing>),
}

/// Lets the executor that begins on this thread use one ring, until this is dropped.
pub(super) struct OneRing(PhantomData<*const ()>);

pub(super) fn begin() -> OneRing {
    // To replace a ring would lose track of its operations.
    assert!(!is_one(), "an executor is already running on this thread");
    STATE.set(State::Beginning);
    OneRing(PhantomData)
}

impl Drop for OneRing {
    fn drop(&mut self) {
        STATE.set(State::Off);
    }
}

/// Whether the thread's executor uses one ring.
pub(super) fn is_one() -> bool {
    STATE.with_borrow(|state| matches!(state, State::On(_)))
}

/// Stops all operations on the thread's ring. Returns `false` if the kernel may still have one.
#[must_use]
pub(super) fn stop() -> bool {
    let mut has_stopped = true;
    with_ring(|ring| has_stopped = ring.stop());
    has_stopped
}

/// Tells the thread's ring that a task runs next.
pub(super) fn before_task() {
    with_ring(CoreRing::before_task);
}

/// What ends a wait of [`take_events`] from another thread, if the executor uses one ring.
pub(super) fn rouser() -> Option<Waker> {
    let mut rouser = None;
    with_ring(|ring| rouser = Some(ring.rouser()));
    rouser
}

/// Submits what is queued, and hands out completions.
pub(super) fn take_events(next: Next) -> io::Result<()> {
    let mut taken = Ok(());
    with_ring(|ring| taken = ring.take_events(next));
    taken
}

/// Writes on the thread's one ring. Returns the buffer, and how many of its bytes were written.
pub(super) async fn write(file: File, buffer: Buffer, offset: u64) -> io::Result<(Buffer, usize)> {
    let (sender, written) = futures_channel::oneshot::channel();
    with_ring(|ring| ring.queued.push_back(ring.writes.begin(file, buffer, offset, sender)));
    written.await.map_err(io::Error::other)?
}

/// Makes glommio run its reactor when the task returns.
pub(super) fn preempt() {
    with_ring(CoreRing::preempt);
}

/// Does `work` with the thread's ring, if its executor uses one.
fn with_ring(work: impl FnOnce(&mut CoreRing)) {
    STATE.with_borrow_mut(|state| {
        if let State::On(ring) = state {
            work(ring);
        }
    });
}

/// Does `work` with the thread's ring and its ring `descriptor` of glommio's, if there is one.
fn with_guest<T>(descriptor: c_int, work: impl FnOnce(&mut CoreRing, usize) -> T) -> Option<T> {
    STATE.with_borrow_mut(|state| match state {
        State::On(ring) => ring.guest(descriptor).map(|guest| work(ring, guest)),
        _ => None,
    })
}

/// Returns a result as C functions for system calls do: -1 for an error, with `errno` set.
fn answer<T: TryInto<c_int>>(result: io::Result<T>) -> c_int {
    let errno = match result {
        Ok(number) => return number.try_into().unwrap_or(c_int::MAX),
        Err(error) => error.raw_os_error().unwrap_or(libc::EIO),
    };
    // SAFETY: the pointer is valid for as long as the thread runs.
    unsafe { *libc::__errno_location() = errno };
    -1
}

fn system_call_answer(result: c_long) -> c_int {
    c_int::try_from(result).unwrap_or(-1)
}

/// io_uring_setup(2).
///
/// # Safety
/// `parameters` points to a whole `struct io_uring_params`, as the system call asks.
#[unsafe(no_mangle)]
unsafe extern "C" fn __wrap___sys_io_uring_setup(
    entries: c_uint,
    parameters: *mut c_void,
) -> c_int {
    // SAFETY: the struct is whole, and nobody else has it during the call.
    let guest = unsafe { &mut *parameters.cast::<Parameters>() };
    if guest.flags & SETUP_IOPOLL == 0 {
        let opened = STATE.with_borrow_mut(|state| {
            if matches!(state, State::Beginning) {
                // Without one, glommio gets what it asks for.
                *state = CoreRing::new().map_or(State::Off, |ring| State::On(Box::new(ring)));
            }
            match state {
                State::On(ring) => Some(ring.open(entries, guest)),
                _ => None,
            }
        });
        if let Some(opened) = opened {
            return answer(opened);
        }
    }
    // SAFETY: the caller's promise is the system call's.
    system_call_answer(unsafe { libc::syscall(libc::SYS_io_uring_setup, entries, parameters) })
}

/// io_uring_enter(2), with no signals masked.
///
/// # Safety
/// As of the system call.
#[unsafe(no_mangle)]
unsafe extern "C" fn __wrap___sys_io_uring_enter(
    descriptor: c_int,
    submitted: c_uint,
    wanted: c_uint,
    flags: c_uint,
    signals: *const c_void,
) -> c_int {
    /// Bytes of the kernel's set of signals.
    const SIGNALS_BYTES: c_int = 8;
    // SAFETY: the same promise.
    unsafe {
        __wrap___sys_io_uring_enter2(descriptor, submitted, wanted, flags, signals, SIGNALS_BYTES)
    }
}

/// io_uring_enter(2).
///
/// # Safety
/// As of the system call.
#[unsafe(no_mangle)]
unsafe extern "C" fn __wrap___sys_io_uring_enter2(
    descriptor: c_int,
    submitted: c_uint,
    wanted: c_uint,
    flags: c_uint,
    signals: *const c_void,
    signals_bytes: c_int,
) -> c_int {
    if let Some(entered) = with_guest(descriptor, |ring, guest| ring.enter(guest, submitted)) {
        return answer(Ok(entered));
    }
    // glommio enters the ring of polled devices for as long as an operation is open there.
    super::turns::need_reactor();
    // SAFETY: the caller's promise is the system call's.
    system_call_answer(unsafe {
        libc::syscall(
            libc::SYS_io_uring_enter,
            descriptor,
            submitted,
            wanted,
            flags,
            signals,
            signals_bytes,
        )
    })
}

/// io_uring_register(2).
///
/// # Safety
/// As of the system call.
#[unsafe(no_mangle)]
unsafe extern "C" fn __wrap___sys_io_uring_register(
    descriptor: c_int,
    operation: c_uint,
    argument: *const c_void,
    count: c_uint,
) -> c_int {
    if operation == REGISTER_BUFFERS && count > 0 {
        // SAFETY: this operation takes an array of `count` iovecs.
        let bytes = unsafe { (*argument.cast::<libc::iovec>()).iov_len };
        if bytes > super::executor::BUFFER_BYTES_MAX {
            // Such a buffer is meant to be refused. Newer kernels first make all of it resident.
            return answer::<c_int>(Err(io::Error::from_raw_os_error(libc::EFAULT)));
        }
    }
    let ask = |descriptor: c_int| {
        // SAFETY: the caller's promise is the system call's.
        system_call_answer(unsafe {
            libc::syscall(libc::SYS_io_uring_register, descriptor, operation, argument, count)
        })
    };
    let buffers = match operation {
        REGISTER_BUFFERS => Some(true),
        UNREGISTER_BUFFERS => Some(false),
        _ => None,
    };
    with_guest(descriptor, |ring, _| ring.register(ask, buffers)).unwrap_or_else(|| ask(descriptor))
}
