//! Files.

use super::scratch;
use futures_util::future::join_all;
use pinion_runtime::executor::Io;
use pinion_runtime::fs::{self, ALIGNMENT, Buffer, OpenOptions};
use std::io::ErrorKind;
use std::path::Path;
use std::pin::pin;
use std::time::Duration;

on_both_machines! {
    a_crowd_of_callers_is_served_behind_those_that_have_gone,
    files_are_opened_for_direct_io_and_synced_if_asked,
    reads_at_the_same_time_bring_their_own_bytes,
    a_large_write_goes_in_pieces_while_small_ones_are_favoured,
    errors_keep_their_kind,
    a_core_that_ends_closes_all_files_of_its_tasks,
}

fn pattern(len: usize) -> Buffer {
    let mut buffer = Buffer::new(len);
    buffer.iter_mut().zip((0..251).cycle()).for_each(|(byte, value)| *byte = value);
    buffer
}

/// The flags with which this process has opened `path`.
fn open_flags(path: &Path) -> i32 {
    let path = path.canonicalize().unwrap();
    let mut descriptors = std::fs::read_dir("/proc/self/fd").unwrap().map(Result::unwrap);
    let found = descriptors.find(|entry| entry.path().read_link().is_ok_and(|to| to == path));
    let info = Path::new("/proc/self/fdinfo").join(found.unwrap().file_name());
    let info = std::fs::read_to_string(info).unwrap();
    let flags = info.lines().find_map(|line| line.strip_prefix("flags:")).unwrap();
    i32::from_str_radix(flags.trim(), 8).unwrap()
}

fn files_are_opened_for_direct_io_and_synced_if_asked(io: Io) {
    const BOTH: i32 = libc::O_DIRECT | libc::O_DSYNC;
    let dir = scratch(io, "flags");
    io.block_on(async move {
        let options = OpenOptions::write().create_new();
        let _plain = options.open(dir.join("plain")).await.unwrap();
        let _synced = options.data_sync().open(dir.join("synced")).await.unwrap();
        assert_eq!(open_flags(&dir.join("plain")) & BOTH, libc::O_DIRECT);
        assert_eq!(open_flags(&dir.join("synced")) & BOTH, BOTH);
    })
    .unwrap();
}

fn reads_at_the_same_time_bring_their_own_bytes(io: Io) {
    const LEN: usize = 64 * ALIGNMENT - 77;
    let dir = scratch(io, "reads");
    io.block_on(async move {
        let file = OpenOptions::write().create_new().open(dir.join("f")).await.unwrap();
        file.allocate(100 * ALIGNMENT as u64).await.unwrap();
        assert_eq!(file.len().await.unwrap(), 100 * ALIGNMENT as u64);
        let written = file.write_at(pattern(64 * ALIGNMENT), 0).await.unwrap();
        file.set_len(LEN as u64).await.unwrap();
        // The last ones reach over the end of the file, or begin beyond it.
        let offsets = (0..LEN + 3 * ALIGNMENT).step_by(1001);
        let reads = join_all(offsets.clone().map(|offset| file.read_at(offset as u64, 5000))).await;
        for (offset, read) in offsets.zip(reads) {
            let expected = &written[offset.min(LEN)..(offset + 5000).min(LEN)];
            assert!(read.unwrap()[..] == *expected, "at {offset}");
        }
    })
    .unwrap();
}

fn a_large_write_goes_in_pieces_while_small_ones_are_favoured(io: Io) {
    let path = scratch(io, "pieces").join("f");
    io.block_on(async move {
        let file = OpenOptions::write().create_new().open(&path).await.unwrap();
        let (buffer, begun) = (pattern((1 << 20) + ALIGNMENT), pinion_runtime::now());
        fs::favour_small_io(begun + Duration::from_mins(1));
        let buffer = file.write_at(buffer, ALIGNMENT as u64).await.unwrap();
        assert!(begun.elapsed() >= Duration::from_millis(16), "a pause follows each piece");
        assert!(std::fs::read(&path).unwrap()[ALIGNMENT..] == buffer[..]);
    })
    .unwrap();
}

/// They are more than the queues of glommio's helper thread have space for.
fn a_crowd_of_callers_is_served_behind_those_that_have_gone(io: Io) {
    io.block_on(async {
        for _ in 0..10_000 {
            drop(futures_util::FutureExt::now_or_never(fs::exists("/")));
        }
        let found = join_all((0..10_000).map(|_| fs::exists("/"))).await;
        assert!(found.into_iter().all(Result::unwrap));
    })
    .unwrap();
}

fn errors_keep_their_kind(io: Io) {
    let dir = scratch(io, "errors");
    io.block_on(async move {
        let missing = OpenOptions::read().open(dir.join("f")).await;
        assert_eq!(missing.err().unwrap().kind(), ErrorKind::NotFound);
        let _held = fs::lock(dir.join("f")).await.unwrap();
        assert_eq!(fs::lock(dir.join("f")).await.unwrap_err().kind(), ErrorKind::WouldBlock);
        let again = OpenOptions::write().create_new().open(dir.join("f")).await;
        assert_eq!(again.err().unwrap().kind(), ErrorKind::AlreadyExists);
    })
    .unwrap();
}

/// There are more writes than threads, so some have not begun when the core's main future ends.
#[test]
fn a_portable_core_ends_after_the_writes_that_nobody_waits_for() {
    const BYTES: usize = 256 << 10;
    let path = scratch(Io::Portable, "dropped").join("f");
    let opened = path.clone();
    let expected = Io::Portable.block_on(async move {
        let file = OpenOptions::write().create_new().data_sync().open(opened).await.unwrap();
        for index in 0..32 {
            let write = pin!(file.write_at(pattern(BYTES), index * BYTES as u64));
            drop(futures_util::poll!(write));
        }
        pattern(BYTES).repeat(32)
    });
    assert!(std::fs::read(path).unwrap() == expected.unwrap());
}

fn a_core_that_ends_closes_all_files_of_its_tasks(io: Io) {
    pinion_runtime::resources::raise_open_files().unwrap();
    let path = scratch(io, "left-open").canonicalize().unwrap().join("file");
    std::fs::write(&path, [0; ALIGNMENT]).unwrap();
    let opened = path.clone();
    io.block_on(async move {
        let open = async |_| OpenOptions::read().open(&opened).await.unwrap();
        let files = (open(0).await, join_all((0..600).map(open)).await);
        pinion_runtime::spawn(async move {
            std::future::pending::<()>().await;
            drop(files);
        });
    })
    .unwrap();
    let open = std::fs::read_dir("/proc/self/fd").unwrap().flatten();
    assert_eq!(open.filter(|it| it.path().read_link().is_ok_and(|file| file == path)).count(), 0);
}
