//! The public interface on both real backends.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

/// Makes two tests of each function, one for each machine.
macro_rules! on_both_machines {
    ($($name:ident,)*) => {
        $(mod $name {
            #[test]
            #[ignore = "needs io_uring"]
            fn uring() {
                super::$name(super::Io::Uring);
            }

            #[test]
            fn portable() {
                super::$name(super::Io::Portable);
            }
        })*
    };
}

mod files;
mod shared_files;
mod sockets;
mod tasks;

use pinion_runtime::executor::{ExecutorConfig, Io};
use pinion_runtime::fs::{self, ALIGNMENT, Buffer, OpenOptions};
use pinion_runtime::{TaskQueue, mailbox, spawn_in};
use pinion_types::CoreId;
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

on_both_machines! {
    a_file_gives_back_what_was_written,
    a_buffer_that_was_made_outside_the_core_is_written,
    a_large_file_that_is_removed_keeps_its_other_names,
    a_lock_ends_though_a_forked_child_has_its_file,
    cores_talk_by_mailbox,
    a_port_has_one_listener,
    a_task_that_yields_lets_the_reactor_look,
    names_of_hosts_are_looked_up_and_a_wrong_one_is_an_error,
    both_ends_of_a_connection_send_keepalives,
    a_panic_of_a_later_core_does_not_wait_for_the_first,
}

fn scratch(io: Io, name: &str) -> std::path::PathBuf {
    let dir = std::path::Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("{name}-{io:?}"));
    let _ = std::fs::remove_dir_all(&dir);
    std::fs::create_dir_all(&dir).unwrap();
    dir
}

fn a_file_gives_back_what_was_written(io: Io) {
    let dir = scratch(io, "file");
    io.block_on(async move {
        let file = OpenOptions::write().create_new().data_sync().open(dir.join("f")).await.unwrap();
        let mut buffer = Buffer::zeroed(2 * ALIGNMENT);
        buffer[5000] = 7;
        file.write_at(buffer, 0).await.unwrap();
        let read = file.read_at(4999, 3).await.unwrap();
        assert_eq!(&read[..], &[0, 7, 0]);
        assert_eq!(file.read_at(8190, 100).await.unwrap().len(), 2);
        fs::write_atomically(dir.join("g"), b"small").await.unwrap();
        assert_eq!(fs::read(dir.join("g")).await.unwrap(), b"small");
        let names: Vec<_> =
            fs::read_dir(&dir).await.unwrap().into_iter().map(|entry| entry.name).collect();
        assert_eq!(names, ["f", "g"]);
    })
    .unwrap();
}

fn a_buffer_that_was_made_outside_the_core_is_written(io: Io) {
    let path = scratch(io, "outside").join("f");
    let of_other_core = Io::Portable.block_on(async { Buffer::zeroed(ALIGNMENT) }).unwrap();
    let buffers = [Buffer::zeroed(ALIGNMENT), of_other_core];
    io.block_on(async move {
        let file = OpenOptions::write().create_new().open(path).await.unwrap();
        for (mut buffer, byte) in buffers.into_iter().zip([7, 8]) {
            buffer[100] = byte;
            assert_eq!(file.write_at(buffer, 0).await.unwrap()[100], byte);
            assert_eq!(file.read_at(99, 3).await.unwrap()[..], [0, byte, 0]);
        }
    })
    .unwrap();
}

fn a_large_file_that_is_removed_keeps_its_other_names(io: Io) {
    let dir = scratch(io, "large");
    io.block_on(async move {
        let file = OpenOptions::write().create_new().open(dir.join("shared")).await.unwrap();
        file.set_len(20 << 20).await.unwrap();
        drop(file);
        fs::hard_link(dir.join("shared"), dir.join("other")).await.unwrap();
        fs::remove_large_file(dir.join("shared")).await.unwrap();
        let entries = fs::read_dir(&dir).await.unwrap();
        assert_eq!(
            entries.iter().map(|entry| (entry.name.as_str(), entry.len)).collect::<Vec<_>>(),
            [("other", 20 << 20)]
        );
        fs::remove_large_file(dir.join("other")).await.unwrap();
        assert_eq!(fs::read_dir(&dir).await.unwrap(), []);
        let missing = fs::remove_large_file(dir.join("other")).await;
        assert_eq!(missing.unwrap_err().kind(), std::io::ErrorKind::NotFound);
    })
    .unwrap();
}

fn a_lock_ends_though_a_forked_child_has_its_file(io: Io) {
    let path = scratch(io, "forked-lock").canonicalize().unwrap().join("LOCK");
    io.block_on(async move {
        let lock = fs::lock(path.clone()).await.unwrap();
        let mut open = std::fs::read_dir("/proc/self/fd").unwrap().flatten();
        let entry = open.find(|it| it.path().read_link().is_ok_and(|target| target == path));
        let number = entry.unwrap().file_name().to_str().unwrap().parse().unwrap();
        // SAFETY: `lock` keeps the descriptor open.
        let file = unsafe { std::os::fd::BorrowedFd::borrow_raw(number) };
        let _of_child = file.try_clone_to_owned().unwrap();
        drop(lock);
        fs::lock(path).await.unwrap();
    })
    .unwrap();
}

fn cores_talk_by_mailbox(io: Io) {
    let ports = std::sync::Arc::new(std::sync::Mutex::new(
        mailbox::mesh::<u32>(2, 8).into_iter().map(Some).collect::<Vec<_>>(),
    ));
    let sums = io
        .run(&ExecutorConfig::unpinned(2), move |core| async move {
            let (sender, mut receiver) = ports.lock().unwrap()[usize::from(core.0)].take().unwrap();
            let sending = spawn_in(TaskQueue::Throughput, async move {
                for number in 0..100 {
                    while sender.try_send(CoreId(1 - core.0), number).is_err() {
                        pinion_runtime::sleep(Duration::from_micros(10)).await;
                    }
                }
            });
            let mut sum = 0;
            for _ in 0..100 {
                sum += receiver.recv().await;
            }
            sending.await;
            sum
        })
        .unwrap();
    assert_eq!(sums, [4950, 4950]);
}

fn a_port_has_one_listener(io: Io) {
    io.block_on(async {
        let first = pinion_runtime::net::TcpListener::bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let second = pinion_runtime::net::TcpListener::bind(first.local_addr());
        assert_eq!(second.err().unwrap().kind(), std::io::ErrorKind::AddrInUse);
    })
    .unwrap();
}

fn a_task_that_yields_lets_the_reactor_look(io: Io) {
    let yields = io
        .block_on(async {
            let yields = Rc::new(Cell::new(0));
            let counted = yields.clone();
            drop(spawn_in(TaskQueue::Throughput, async move {
                loop {
                    pinion_runtime::yield_now().await;
                    counted.update(|count| count + 1);
                }
            }));
            for _ in 0..100 {
                pinion_runtime::sleep(Duration::from_micros(5)).await;
            }
            yields.get()
        })
        .unwrap();
    // A task that only lets ready tasks run comes here some thousand times a millisecond.
    assert!(yields < 100 * 50, "{yields} yields in 100 waits of 5 us");
}

fn both_ends_of_a_connection_send_keepalives(io: Io) {
    use pinion_runtime::net::{TcpListener, TcpStream};
    io.block_on(async {
        let listener = TcpListener::bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let _near = TcpStream::connect(listener.local_addr()).await.unwrap();
        let far = listener.accept().await.unwrap();
        let ends = [listener.local_addr(), far.peer_addr().unwrap()];
        let ends = ends.map(|address| format!("0100007F:{:04X}", address.port()));
        let table = std::fs::read_to_string("/proc/net/tcp").unwrap();
        for (own, other) in [(0, 1), (1, 0)] {
            let pair = format!("{} {}", ends[own], ends[other]);
            let line = table.lines().find(|line| line.contains(&pair)).unwrap();
            // The kind of its timer, and the hundredths of a second that are left of it.
            let (kind, left) = line.split_whitespace().nth(5).unwrap().split_once(':').unwrap();
            assert!(kind == "02" && u32::from_str_radix(left, 16).unwrap() <= 6000, "{line}");
        }
    })
    .unwrap();
}

fn names_of_hosts_are_looked_up_and_a_wrong_one_is_an_error(io: Io) {
    io.block_on(async {
        let found = pinion_runtime::net::resolve("localhost:7").await.unwrap();
        assert!(found.iter().any(|address| address.ip().is_loopback() && address.port() == 7));
        assert!(pinion_runtime::net::resolve("localhost").await.is_err());
        assert!(pinion_runtime::net::resolve("no such host:7").await.is_err());
    })
    .unwrap();
}

fn a_panic_of_a_later_core_does_not_wait_for_the_first(io: Io) {
    const LIFE: Duration = Duration::from_secs(20);
    let config = ExecutorConfig { cpus: vec![None; 2] };
    let begun = pinion_runtime::now();
    let ended = std::panic::catch_unwind(|| {
        io.run(&config, |core| async move {
            pinion_runtime::spawn(async move { assert_eq!(core, CoreId(0), "on purpose") });
            pinion_runtime::sleep(LIFE).await;
        })
    });
    assert!(ended.is_err() && begun.elapsed() < LIFE);
}

/// glommio's helper thread panics if its core has ended before it has answered.
#[test]
#[ignore = "needs io_uring"]
fn a_core_ends_after_its_helper_thread_has_answered() {
    let panics = std::sync::Arc::new(std::sync::atomic::AtomicUsize::new(0));
    let (counted, usual) = (panics.clone(), std::panic::take_hook());
    std::panic::set_hook(Box::new(move |panic| {
        if panic.location().is_some_and(|location| location.file().ends_with("sys/blocking.rs")) {
            counted.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        }
        usual(panic);
    }));
    for _ in 0..50 {
        Io::Uring
            .block_on(async {
                for _ in 0..20 {
                    drop(pinion_runtime::spawn(fs::read_dir("/proc/self/fd")));
                }
                pinion_runtime::yield_now().await;
            })
            .unwrap();
    }
    // The thread that is not waited for would panic a moment later.
    std::thread::sleep(Duration::from_millis(100));
    assert_eq!(panics.load(std::sync::atomic::Ordering::Relaxed), 0);
}
