//! The ring of a core.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use futures_util::future::join_all;
use futures_util::{AsyncReadExt, AsyncWriteExt};
use pinion_runtime::fs::{ALIGNMENT, Buffer, File, OpenOptions};
use pinion_runtime::mailbox::oneshot;
use pinion_runtime::net::{TcpListener, TcpStream};
use pinion_runtime::{executor, resources};
use std::cell::Cell;
use std::path::Path;
use std::pin::pin;
use std::rc::Rc;
use std::sync::mpsc;
use std::task::{Context, Poll};
use std::time::Duration;

/// More than the completions that the ring has space for.
const CONNECTIONS: usize = 1200;

/// The two ends of `count` connections.
async fn connections(count: usize) -> Vec<(TcpStream, TcpStream)> {
    let listener = TcpListener::bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let mut pairs = Vec::new();
    for _ in 0..count {
        let connecting = pinion_runtime::spawn(TcpStream::connect(listener.local_addr()));
        let accepted = listener.accept().await.unwrap();
        pairs.push((connecting.await.unwrap(), accepted));
    }
    pairs
}

#[test]
#[ignore = "needs io_uring"]
fn more_operations_complete_at_once_than_a_ring_has_space_for() {
    resources::raise_open_files().unwrap();
    let read = executor::block_on(async {
        let pairs = connections(CONNECTIONS).await;
        let (mut near, far): (Vec<_>, Vec<_>) = pairs.into_iter().unzip();
        let reading: Vec<_> = far
            .into_iter()
            .map(|mut far| {
                pinion_runtime::spawn(async move {
                    let mut byte = [0];
                    far.read_exact(&mut byte).await.unwrap();
                    usize::from(byte[0])
                })
            })
            .collect();
        // Now all of them wait in the kernel.
        pinion_runtime::sleep(Duration::from_millis(20)).await;
        join_all(near.iter_mut().map(|near| near.write_all(&[1]))).await;
        join_all(reading).await.into_iter().sum::<usize>()
    })
    .unwrap();
    assert_eq!(read, CONNECTIONS);
}

/// The number of an operation that is over goes to the next one.
#[test]
#[ignore = "needs io_uring"]
fn operations_that_nobody_waits_for_leave_others_alone() {
    let path = Path::new(env!("CARGO_TARGET_TMPDIR")).join("cancelled");
    executor::block_on(async move {
        let file = OpenOptions::write().create_new().open(&path).await;
        let file = match file {
            Ok(file) => file,
            Err(_) => OpenOptions::write().open(&path).await.unwrap(),
        };
        let (mut near, mut far) = connections(1).await.pop().unwrap();
        for round in 0..500_u32 {
            let mut bytes = [0; 4];
            let unwanted = connections(1).await;
            pinion_runtime::yield_now().await;
            drop(unwanted);
            let writing = pinion_runtime::spawn({
                let file = file.clone();
                async move { file.write_at(Buffer::zeroed(ALIGNMENT), 0).await }
            });
            near.write_all(&round.to_le_bytes()).await.unwrap();
            far.read_exact(&mut bytes).await.unwrap();
            assert_eq!(u32::from_le_bytes(bytes), round);
            writing.await.unwrap();
        }
        std::fs::remove_file(path).unwrap();
    })
    .unwrap();
}

#[test]
#[ignore = "needs io_uring"]
fn tasks_that_wake_each_other_for_ever_let_others_go_on() {
    executor::block_on(async {
        let is_over = Rc::new(Cell::new(false));
        let seen = is_over.clone();
        let busy = pinion_runtime::spawn(std::future::poll_fn(move |context| {
            context.waker().wake_by_ref();
            if seen.get() { Poll::Ready(()) } else { Poll::Pending }
        }));
        let (mut near, mut far) = connections(1).await.pop().unwrap();
        for _ in 0..3 {
            near.write_all(&[1]).await.unwrap();
            far.read_exact(&mut [0]).await.unwrap();
            pinion_runtime::sleep(Duration::from_millis(1)).await;
        }
        is_over.set(true);
        busy.await;
    })
    .unwrap();
}

/// The core sleeps with an operation that the kernel has not heard of yet.
#[test]
#[ignore = "needs io_uring"]
fn a_timer_beside_a_new_connection_fires_once_its_time_is_over() {
    let took = executor::block_on(async {
        let mut open = Vec::new();
        let begun = pinion_runtime::now();
        for _ in 0..5 {
            // A new connection is watched for data at once.
            open.extend(connections(1).await);
            pinion_runtime::sleep(Duration::from_millis(100)).await;
        }
        begun.elapsed()
    })
    .unwrap();
    assert!(took < Duration::from_millis(800), "{took:?} for five times 100 ms");
}

/// The kernel counts for the whole machine, so this waits for a moment with few other waiters.
#[test]
#[ignore = "needs io_uring and NO_IOWAIT"]
fn idle_cores_do_not_count_as_waiting_for_the_disk() {
    const CORES: usize = 16;
    assert!(io_uring::IoUring::new(1).unwrap().params().is_feature_no_iowait());
    let waiting_threads = || {
        let stat = std::fs::read_to_string("/proc/stat").unwrap();
        let count = stat.lines().find_map(|line| line.strip_prefix("procs_blocked "));
        count.unwrap().parse::<usize>().unwrap()
    };
    let start = |_| {
        let ((stop, stopped), (tell, started)) = (oneshot::channel::<()>(), mpsc::channel());
        let core = || async move {
            // A core that has used the disk becomes idle again.
            drop(OpenOptions::read().open(Path::new("/none")).await);
            tell.send(rustix::thread::gettid().as_raw_pid()).unwrap();
            let _ = stopped.await;
        };
        let thread = std::thread::spawn(|| executor::Io::Uring.block_on(core()).unwrap());
        (started.recv().unwrap(), stop, thread)
    };
    let cores: Vec<_> = (0..CORES).map(start).collect();
    let sleeps = |id| {
        let line = std::fs::read_to_string(format!("/proc/self/task/{id}/stat")).unwrap();
        line.contains(") S ")
    };
    let are_not_counted = (0..3000).any(|_| {
        std::thread::sleep(Duration::from_millis(10));
        cores.iter().all(|(id, ..)| sleeps(*id)) && waiting_threads() < CORES / 2
    });
    assert!(are_not_counted, "{} threads wait for the disk", waiting_threads());
    for (_, stop, thread) in cores {
        drop(stop);
        thread.join().unwrap();
    }
}

#[test]
#[ignore = "needs io_uring"]
fn an_idle_core_sleeps() {
    let wakes = || {
        let status = std::fs::read_to_string("/proc/thread-self/status").unwrap();
        let line = status.lines().find(|line| line.starts_with("voluntary_ctxt_switches")).unwrap();
        line.split_whitespace().nth(1).unwrap().parse::<u32>().unwrap()
    };
    let woken = executor::block_on(async move {
        let before = wakes();
        pinion_runtime::sleep(Duration::from_millis(500)).await;
        wakes() - before
    })
    .unwrap();
    assert!(woken < 20, "woken {woken} times in half a second");
}

#[test]
#[ignore = "needs io_uring"]
fn a_large_write_goes_in_pieces_while_small_ones_are_favoured() {
    let path = Path::new(env!("CARGO_TARGET_TMPDIR")).join("pieces");
    executor::block_on(async move {
        let file = OpenOptions::write().create().truncate().open(&path).await.unwrap();
        let mut buffer = Buffer::new((1 << 20) + ALIGNMENT);
        buffer.iter_mut().zip((0..251).cycle()).for_each(|(byte, value)| *byte = value);
        let begun = pinion_runtime::now();
        pinion_runtime::fs::favour_small_io(begun + Duration::from_mins(1));
        let buffer = file.write_at(buffer, ALIGNMENT as u64).await.unwrap();
        assert!(begun.elapsed() >= Duration::from_millis(16), "a pause follows each piece");
        assert!(std::fs::read(&path).unwrap()[ALIGNMENT..] == buffer[..]);
        std::fs::remove_file(path).unwrap();
    })
    .unwrap();
}

/// The bytes of a stream. Their period is a prime, so a lost or repeated piece shows.
fn pattern(len: usize) -> Vec<u8> {
    (0..251).cycle().take(len).collect()
}

/// A file with so many bytes of the [`pattern`]. It has no name any more.
async fn pattern_file(len: usize) -> File {
    let name = format!("read-{:x}", pinion_runtime::random_u64());
    let path = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
    std::fs::write(&path, pattern(len)).unwrap();
    let file = OpenOptions::read().open(&path).await.unwrap();
    file.sync_data().await.unwrap();
    std::fs::remove_file(path).unwrap();
    file
}

#[test]
#[ignore = "needs io_uring"]
fn more_reads_than_the_ring_has_space_for_bring_their_own_bytes() {
    executor::block_on(async {
        let (file, bytes) = (pattern_file(300_000).await, pattern(300_000));
        // Some reads are large, some cross the end of the file, and some begin after it.
        let read = async |number: usize| {
            let (start, len) = (number * 509, number * 7919 % 70_000);
            let wanted = bytes.get(start..bytes.len().min(start + len)).unwrap_or_default();
            assert!(*file.read_at(start as u64, len).await.unwrap() == *wanted, "read {number}");
        };
        join_all((0..600).map(read)).await;
    })
    .unwrap();
}

#[test]
#[ignore = "needs io_uring"]
fn reads_that_nobody_waits_for_leave_later_ones_alone() {
    executor::block_on(async {
        let (file, bytes) = (pattern_file(1 << 16).await, pattern(1 << 16));
        for round in 0..300 {
            // The read is still queued, or the kernel has it, or it has ended.
            let mut unwanted = Box::pin(file.read_at(1, 5000));
            assert!(futures_util::poll!(&mut unwanted).is_pending());
            match round % 3 {
                0 => {}
                1 => pinion_runtime::after_ready_tasks().await,
                _ => pinion_runtime::sleep(Duration::from_micros(300)).await,
            }
            drop(unwanted);
            assert!(*file.read_at(round as u64, 5000).await.unwrap() == bytes[round..round + 5000]);
        }
    })
    .unwrap();
}

#[test]
#[ignore = "needs io_uring"]
fn a_read_reaches_an_idle_disk_before_the_next_task_runs() {
    let bytes_asked = || {
        let counts = std::fs::read_to_string("/proc/thread-self/io").unwrap();
        let count = counts.lines().find_map(|line| line.strip_prefix("read_bytes: "));
        count.unwrap().parse::<usize>().unwrap()
    };
    executor::block_on(async move {
        let (file, before) = (pattern_file(ALIGNMENT).await, bytes_asked());
        let reading = pinion_runtime::spawn(async move { file.read_at(0, ALIGNMENT).await });
        let next = pinion_runtime::spawn(async move { bytes_asked() });
        assert!(next.await >= before + ALIGNMENT);
        assert_eq!(reading.await.unwrap().len(), ALIGNMENT);
    })
    .unwrap();
}

/// Many connections at once share reads and writes, whose buffers have 1,024 bytes.
#[test]
#[ignore = "needs io_uring"]
fn connections_that_are_served_together_keep_their_bytes_in_order() {
    const SIZES: [usize; 10] = [1, 90, 1023, 7, 1024, 3, 1025, 500, 5000, 2];
    executor::block_on(async {
        let pairs = connections(30).await.into_iter().zip([7, 1024, 16_384].into_iter().cycle());
        let talk = |((mut near, mut far), capacity): ((TcpStream, TcpStream), usize)| {
            pinion_runtime::spawn(async move {
                let mut buffer = vec![0; capacity];
                while let count @ 1.. = far.read(&mut buffer).await.unwrap() {
                    far.write_all(&buffer[..count]).await.unwrap();
                }
            });
            pinion_runtime::spawn(async move {
                for size in SIZES.repeat(5) {
                    let mut echo = vec![0; size];
                    near.write_all(&pattern(size)).await.unwrap();
                    near.read_exact(&mut echo).await.unwrap();
                    assert_eq!(echo, pattern(size));
                }
            })
        };
        join_all(pairs.map(talk)).await;
    })
    .unwrap();
}

/// The last bytes and the end arrive together, and the kernel reports them once.
#[test]
#[ignore = "needs io_uring"]
fn a_reader_gets_the_last_write_of_a_dropped_socket_and_then_its_end() {
    executor::block_on(async {
        let (mut near, far): (Vec<_>, Vec<_>) = connections(5).await.into_iter().unzip();
        let read = |mut far: TcpStream| {
            pinion_runtime::spawn(async move {
                let mut all = Vec::new();
                far.read_to_end(&mut all).await.unwrap();
                all
            })
        };
        let reading: Vec<_> = far.into_iter().map(read).collect();
        for part in [b"first", b" last"] {
            pinion_runtime::sleep(Duration::from_millis(5)).await;
            for near in &mut near {
                // Without data to read, the kernel polls the socket.
                assert!(futures_util::poll!(near.read(&mut [0])).is_pending());
                near.write_all(part).await.unwrap();
            }
        }
        drop(near);
        assert_eq!(join_all(reading).await, [b"first last"; 5]);
    })
    .unwrap();
}

#[test]
#[ignore = "needs io_uring"]
fn small_writes_wait_for_space_in_a_full_socket_and_lose_nothing() {
    executor::block_on(async {
        let (mut near, mut far) = connections(1).await.pop().unwrap();
        let (bytes, written) = (pattern(32 << 20), Rc::new(Cell::new(0)));
        let (to_write, count) = (bytes.clone(), written.clone());
        pinion_runtime::spawn(async move {
            for piece in to_write.chunks(1000) {
                near.write_all(piece).await.unwrap();
                count.update(|count| count + piece.len());
            }
            near.close().await.unwrap();
        });
        pinion_runtime::sleep(Duration::from_millis(200)).await;
        assert!(written.get() < bytes.len(), "nobody has read, so the writer must wait");
        let mut all = Vec::new();
        far.read_to_end(&mut all).await.unwrap();
        assert!(all == bytes);
    })
    .unwrap();
}

#[test]
#[ignore = "needs io_uring"]
fn a_write_that_failed_on_the_ring_fails_a_later_one() {
    executor::block_on(async {
        let (mut near, far) = connections(1).await.pop().unwrap();
        let (mut other, _open) = connections(1).await.pop().unwrap();
        drop(far);
        for _ in 0..100 {
            // The first write of an iteration is a system call, and the second goes to the ring.
            other.write_all(&[1]).await.unwrap();
            if near.write_all(&[1]).await.is_err() {
                return;
            }
            pinion_runtime::sleep(Duration::from_millis(1)).await;
        }
        panic!("writes to a closed connection go on succeeding");
    })
    .unwrap();
}

/// The alarm of the far timer is set first, and stays.
#[test]
#[ignore = "needs io_uring"]
fn near_timers_do_not_wait_for_the_alarm_of_a_far_one() {
    executor::block_on(async {
        let begun = pinion_runtime::now();
        let far = pinion_runtime::spawn(pinion_runtime::sleep(Duration::from_secs(2)));
        // The core sleeps for this with no other timer.
        pinion_runtime::fs::exists(Path::new(".")).await.unwrap();
        for ms in [50, 1, 5, 20] {
            pinion_runtime::sleep(Duration::from_millis(ms)).await;
        }
        assert!(begun.elapsed() < Duration::from_millis(1500), "{:?}", begun.elapsed());
        far.await;
    })
    .unwrap();
}

/// The writer may get an error or wait, as the kernel allows.
#[test]
#[ignore = "needs io_uring"]
fn a_writer_does_not_spin_if_its_peer_shuts_down_and_reads_nothing() {
    for piece in [1000, 100_000] {
        let polls = executor::block_on(async move {
            let (mut near, mut far) = connections(1).await.pop().unwrap();
            far.close().await.unwrap();
            let polls = Rc::new(Cell::new(0));
            let counted = polls.clone();
            pinion_runtime::spawn(async move {
                let bytes = vec![0; piece];
                let mut writing = pin!(async { while near.write_all(&bytes).await.is_ok() {} });
                let count = |context: &mut Context<'_>| {
                    counted.update(|polls| polls + 1);
                    writing.as_mut().poll(context)
                };
                std::future::poll_fn(count).await;
            });
            pinion_runtime::sleep(Duration::from_millis(300)).await;
            polls.get()
        })
        .unwrap();
        assert!(polls < 100, "polled {polls} times");
    }
}

/// Writes a byte to each of two connections after `prepare`. Returns whether the second byte has
/// arrived before any other task could run.
fn second_write_is_prompt(prepare: fn(pinion_runtime::Instant)) -> bool {
    let writes = move || async move {
        let mut pairs = connections(2).await;
        prepare(pinion_runtime::now() + Duration::from_mins(1));
        for (near, _) in &mut pairs {
            near.write_all(&[1]).await.unwrap();
        }
        // The kernel may deliver on another processor.
        std::thread::sleep(Duration::from_millis(50));
        futures_util::poll!(pairs[1].1.read(&mut [0])).is_ready()
    };
    // What `prepare` sets stays with the thread.
    std::thread::spawn(move || executor::block_on(writes()).unwrap()).join().unwrap()
}

#[test]
#[ignore = "needs io_uring"]
fn writes_share_a_system_call_unless_they_must_be_prompt() {
    assert!(!second_write_is_prompt(|_| {}));
    assert!(!second_write_is_prompt(pinion_runtime::fs::favour_small_io), "that is about the disk");
    assert!(second_write_is_prompt(pinion_runtime::net::write_promptly));
}

#[test]
#[ignore = "needs io_uring"]
fn an_idle_core_closes_the_listener_and_the_file_that_it_has_dropped() {
    let wait_until = async |holds: &dyn Fn() -> bool| {
        let begun = pinion_runtime::now();
        while !holds() {
            assert!(begun.elapsed() < Duration::from_secs(20));
            pinion_runtime::sleep(Duration::from_millis(1)).await;
        }
    };
    executor::block_on(async move {
        let listener = TcpListener::bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let address = listener.local_addr();
        pinion_runtime::time::timeout(Duration::from_millis(1), listener.accept()).await;
        pinion_runtime::yield_now().await;
        drop(listener);
        wait_until(&|| std::net::TcpListener::bind(address).is_ok()).await;

        let name = format!("dropped-{}", std::process::id());
        let path = Path::new(env!("CARGO_TARGET_TMPDIR")).join(&name);
        let file = OpenOptions::write().create_new().open(&path).await.unwrap();
        let is_open = || {
            let mut open = std::fs::read_dir("/proc/self/fd").unwrap().flatten();
            open.any(|link| link.path().read_link().is_ok_and(|file| file.ends_with(&name)))
        };
        pinion_runtime::yield_now().await;
        assert!(is_open());
        drop(file);
        wait_until(&|| !is_open()).await;
        std::fs::remove_file(path).unwrap();
    })
    .unwrap();
}
