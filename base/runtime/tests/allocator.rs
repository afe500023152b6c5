//! The cores' caches of freed blocks, as the global allocator of this test.

#[path = "allocator/stalled_disk.rs"]
mod stalled_disk;

use futures_util::FutureExt as _;
use pinion_runtime::fs::{ALIGNMENT, Buffer, OpenOptions};
use pinion_runtime::{CoreCached, executor};
use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;

pinion_harness::supervise_tests!();

#[global_allocator]
// SAFETY: this is the global allocator.
static ALLOCATOR: CoreCached<Checking> = unsafe { CoreCached::new(Checking) };

thread_local! {
    /// Bytes that this thread has taken from the inner allocator, less those that it gave back.
    static HELD: Cell<isize> = const { Cell::new(0) };
    /// The address of a block, until this thread frees it.
    static WATCHED: Cell<Option<usize>> = const { Cell::new(None) };
}

/// The system's allocator. It ends the process if a block comes back with another layout, or if
/// something was written behind its end.
struct Checking;

impl Checking {
    /// The layout with space for its mark behind the block.
    fn guarded(layout: Layout) -> Layout {
        Layout::from_size_align(layout.size() + 16, layout.align()).expect("blocks are small")
    }
}

// SAFETY: each block is a larger one of the system's allocator.
unsafe impl GlobalAlloc for Checking {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        HELD.set(HELD.get() + layout.size().cast_signed());
        // SAFETY: the layout is not empty, and has space for the mark.
        unsafe {
            let block = System.alloc(Self::guarded(layout));
            block.add(layout.size()).cast::<[u8; 16]>().write(mark(layout));
            block
        }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        HELD.set(HELD.get() - layout.size().cast_signed());
        WATCHED.set(WATCHED.get().filter(|watched| *watched != block.addr()));
        // SAFETY: `alloc` has made the block so, unless the code under test is wrong.
        unsafe {
            if block.add(layout.size()).cast::<[u8; 16]>().read() != mark(layout) {
                std::process::abort();
            }
            System.dealloc(block, Self::guarded(layout));
        }
    }
}

fn mark(layout: Layout) -> [u8; 16] {
    (!((layout.size() as u128) << 64 | layout.align() as u128)).to_le_bytes()
}

fn block(bytes: usize) -> Vec<u8> {
    std::hint::black_box(vec![0xff; bytes])
}

#[test]
fn a_core_gets_its_last_freed_block_again() {
    let reuse = async {
        let (first, second) = (block(100), block(100));
        let (last, held) = (second.as_ptr(), HELD.get());
        drop((first, second));
        let zeros = std::hint::black_box(vec![0_u8; 112]);
        assert_eq!((zeros.as_ptr(), HELD.get()), (last, held));
        assert_eq!(zeros, [0; 112]);
    };
    executor::block_on(reuse).unwrap();
}

#[test]
fn a_block_keeps_its_bytes_through_every_size() {
    let resize = async {
        let (pattern, mut bytes): (Vec<u8>, _) = ((0..251).cycle().take(9000).collect(), vec![]);
        for byte in &pattern {
            bytes.reserve_exact(1);
            bytes.push(*byte);
        }
        while bytes.pop().is_some() {
            bytes.shrink_to_fit();
            assert!(bytes == pattern[..bytes.len()]);
        }
    };
    executor::block_on(resize).unwrap();
}

#[test]
fn a_block_has_the_alignment_that_was_asked_for() {
    #[repr(align(64))]
    struct Line(#[expect(dead_code, reason = "it gives the size")] u8);
    let align = async {
        drop((0..100).map(|_| block(64)).collect::<Vec<_>>());
        let lines: Vec<_> = (0..100).map(|_| Box::new(Line(0))).collect();
        for line in std::hint::black_box(&lines) {
            assert_eq!(std::hint::black_box((&raw const **line).addr()) % 64, 0);
        }
    };
    executor::block_on(align).unwrap();
}

#[test]
#[ignore = "needs io_uring"]
fn reads_use_their_buffers_again_but_not_those_that_the_disk_has() {
    let path = std::path::Path::new(env!("CARGO_TARGET_TMPDIR")).join("buffers-of-reads");
    let read = async move {
        let file = OpenOptions::write().create().open(&path).await.unwrap();
        let mut pages = Buffer::zeroed(2 * ALIGNMENT);
        pages[ALIGNMENT..].fill(1);
        file.write_at(pages, 0).await.unwrap();
        let first = file.read_at(0, ALIGNMENT).await.unwrap().as_ptr();
        WATCHED.set(Some(first.addr()));
        assert_eq!(file.read_at(0, ALIGNMENT).await.unwrap().as_ptr(), first);
        assert!(file.read_at(0, ALIGNMENT).now_or_never().is_none());
        assert!(WATCHED.get().is_some(), "the buffer was freed while the disk had it");
        let other = file.read_at(ALIGNMENT as u64, ALIGNMENT).await.unwrap();
        assert!(other.as_ptr() != first && *other == [1; ALIGNMENT]);
        while WATCHED.get().is_some() {
            pinion_runtime::yield_now().await;
        }
        pinion_runtime::fs::remove_file(&path).await.unwrap();
    };
    executor::Io::Uring.block_on(read).unwrap();
}

#[test]
fn blocks_may_be_freed_by_other_threads() {
    let all_sizes = || (1..9000).step_by(7).map(block).collect::<Vec<_>>();
    let of_plain_thread = all_sizes();
    let exchange = async move {
        drop(of_plain_thread);
        all_sizes()
    };
    drop(std::thread::spawn(|| executor::block_on(exchange).unwrap()).join().unwrap());
}

#[test]
fn only_a_running_core_keeps_blocks_and_at_most_half_a_mebibyte() {
    let kept_of = |count| {
        let before = HELD.get();
        drop((0..count).map(|_| block(1000)).collect::<Vec<_>>());
        HELD.get() - before
    };
    assert_eq!(kept_of(300), 0);
    let before = HELD.get();
    let overflow = async move {
        assert!(kept_of(10_000) <= 512 << 10);
        // The cache goes on after it was full.
        for _ in 0..3 {
            kept_of(300);
        }
        let before = HELD.get();
        let _blocks = [(); 300].map(|()| block(1000));
        assert_eq!(HELD.get(), before);
    };
    executor::block_on(overflow).unwrap();
    let left = HELD.get() - before;
    assert!(left < 100 << 10, "{left} bytes are left after the core's end");
    assert_eq!(kept_of(300), 0);
}

#[test]
fn a_full_cache_keeps_most_blocks_and_makes_space_for_another_size() {
    let taken_by = |count, bytes| {
        let mut blocks = Vec::with_capacity(count);
        let before = HELD.get();
        blocks.extend((0..count).map(|_| block(bytes)));
        HELD.get() - before
    };
    let overflow = async move {
        taken_by(1100, 512);
        assert!(taken_by(1100, 512) < 100 << 10);
        for _ in 0..20 {
            taken_by(1000, 400);
        }
        assert_eq!(taken_by(1000, 400), 0);
    };
    executor::block_on(overflow).unwrap();
}
