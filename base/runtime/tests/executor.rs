//! Whether the real executor says clearly why it cannot start. Each refusal is brought about in a
//! child process.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod stops;

use pinion_runtime::executor::{self, Choice, ExecutorConfig, ExecutorError, Io};
use pinion_runtime::resources;
use std::fs::read_dir;
use std::process::Command;

/// Tells a child which refusal to bring about.
const REFUSAL: &str = "PINION_TEST_REFUSAL";

/// Runs the test `name` again in a process of its own; what it printed between the marks.
fn in_child(name: &str) -> String {
    let output = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", &format!("executor::{name}"), "--include-ignored", "--nocapture"])
        .env(REFUSAL, "1")
        .output()
        .unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    let said = String::from_utf8_lossy(&output.stderr);
    let (_, rest) = text.split_once("<<<").unwrap_or_else(|| panic!("no report: {text}{said}"));
    rest.split_once(">>>").unwrap().0.to_owned()
}

fn is_child() -> bool {
    std::env::var_os(REFUSAL).is_some()
}

/// What the check said, as the child reports it.
fn report(result: Result<(), ExecutorError>) {
    println!(
        "\n<<<{}>>>",
        result.err().map_or_else(|| "started".to_owned(), |error| error.to_string())
    );
}

fn limit_locked_memory(bytes: u64) {
    let limit = libc::rlimit { rlim_cur: bytes, rlim_max: bytes };
    // SAFETY: the pointer is valid through the call.
    assert_eq!(unsafe { libc::setrlimit(libc::RLIMIT_MEMLOCK, &raw const limit) }, 0);
}

/// Makes io_uring_setup(2) fail with EPERM, as a container's seccomp profile does.
fn refuse_io_uring() {
    refuse(libc::SYS_io_uring_setup);
}

/// The same for any system call of this thread.
fn refuse(call: libc::c_long) {
    refuse_above(call, 0);
}

/// Refuses a system call if its first argument is at least `least`.
fn refuse_above(call: libc::c_long, least: u32) {
    const LOAD: u16 = 0x20;
    const JUMP_IF_EQUAL: u16 = 0x15;
    const JUMP_IF_AT_LEAST: u16 = 0x35;
    /// The offset of the first argument in `struct seccomp_data`.
    const ARGUMENT: u32 = 16;
    const RETURN: u16 = 0x06;
    let instruction = |code, jt, jf, k| libc::sock_filter { code, jt, jf, k };
    let refuse = libc::SECCOMP_RET_ERRNO | u32::try_from(libc::EPERM).unwrap();
    let mut program = [
        instruction(LOAD, 0, 0, 0),
        instruction(JUMP_IF_EQUAL, 0, 3, u32::try_from(call).unwrap()),
        instruction(LOAD, 0, 0, ARGUMENT),
        instruction(JUMP_IF_AT_LEAST, 0, 1, least),
        instruction(RETURN, 0, 0, refuse),
        instruction(RETURN, 0, 0, libc::SECCOMP_RET_ALLOW),
    ];
    let program = libc::sock_fprog {
        len: u16::try_from(program.len()).unwrap(),
        filter: program.as_mut_ptr(),
    };
    // SAFETY: the kernel copies the program, which lives through the calls.
    unsafe {
        assert_eq!(libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0), 0);
        assert_eq!(
            libc::prctl(libc::PR_SET_SECCOMP, libc::SECCOMP_MODE_FILTER, &raw const program),
            0
        );
    }
}

#[test]
#[ignore = "needs io_uring"]
fn this_machine_starts() {
    executor::check().unwrap();
}

#[test]
fn a_processor_that_is_not_there_is_named() {
    let mut config = ExecutorConfig::unpinned(1);
    config.cpus = vec![Some(9999)];
    let error = executor::run(&config, |_| async {}).unwrap_err();
    assert!(error.to_string().contains("no processor 9999"), "{error}");
    assert!(error.get_ref().unwrap().is::<ExecutorError>());
    let none = executor::check_config(&ExecutorConfig { cpus: Vec::new() });
    assert!(matches!(none, Err(ExecutorError::NoCores)));
}

#[test]
fn a_pinned_core_runs() {
    let mut config = ExecutorConfig::unpinned(1);
    config.cpus = vec![Some(resources::allowed_processors()[0])];
    let found =
        executor::run(&config, |_| async { pinion_runtime::fs::exists("/").await.unwrap() })
            .unwrap();
    assert_eq!(found, [true]);
}

#[test]
#[ignore = "needs io_uring"]
fn a_refused_io_uring_says_what_to_set() {
    if is_child() {
        refuse_io_uring();
        return report(executor::check());
    }
    let said = in_child("a_refused_io_uring_says_what_to_set");
    assert!(
        said.contains("io_uring is refused") && said.contains("kernel.io_uring_disabled"),
        "{said}"
    );
}

/// A container may also lock less memory than glommio needs.
#[test]
fn cores_run_on_the_portable_machine_where_io_uring_is_refused() {
    if is_child() {
        refuse_io_uring();
        limit_locked_memory(64 << 10);
        let config = ExecutorConfig::unpinned(2);
        let Ok(Choice::Portable { refusal: Some(refusal) }) = Io::Auto.check(&config) else {
            panic!("there is no fallback");
        };
        let exists = || async { pinion_runtime::fs::exists("/").await.unwrap() };
        assert_eq!(executor::run(&config, move |_| exists()).unwrap(), [true, true]);
        assert!(executor::block_on(exists()).unwrap());
        assert!(Io::Uring.block_on(exists()).is_err());
        return report(Err(refusal));
    }
    let said = in_child("cores_run_on_the_portable_machine_where_io_uring_is_refused");
    assert!(said.contains("io_uring is refused"), "{said}");
}

#[test]
#[ignore = "needs io_uring"]
fn io_uring_is_chosen_where_it_is_allowed() {
    let choice = Io::Auto.check(&ExecutorConfig::unpinned(1));
    assert!(matches!(choice, Ok(Choice::Uring { .. })), "{choice:?}");
}

#[test]
fn too_little_lockable_memory_says_what_to_set() {
    if is_child() {
        limit_locked_memory(64 << 10);
        return report(executor::check());
    }
    let said = in_child("too_little_lockable_memory_says_what_to_set");
    assert!(said.contains("65536") && said.contains("RLIMIT_MEMLOCK"), "{said}");
}

/// Clients and tools start after `hinder`. A store, and whoever demands io_uring, gets an error.
fn assert_only_clients_fall_back(name: &str, hinder: fn()) {
    if !is_child() {
        return assert_eq!(in_child(name), "started");
    }
    hinder();
    let config = ExecutorConfig::unpinned(2);
    let exists = || async { pinion_runtime::fs::exists("/").await.unwrap() };
    assert!(executor::block_on(exists()).unwrap());
    assert_eq!(executor::run(&config, move |_| exists()).unwrap(), [true, true]);
    assert!(Io::Uring.block_on(exists()).is_err());
    assert!(Io::Auto.run(&config, move |_| exists()).is_err());
    report(Ok(()));
}

#[test]
#[ignore = "needs io_uring"]
fn clients_and_stores_start_with_little_lockable_memory() {
    if is_child() {
        limit_locked_memory(64 << 10);
        let config = ExecutorConfig::unpinned(2);
        let exists = || async { pinion_runtime::fs::exists("/").await.unwrap() };
        assert!(executor::block_on(exists()).unwrap());
        assert_eq!(executor::run(&config, move |_| exists()).unwrap(), [true, true]);
        assert_eq!(Io::Auto.run(&config, move |_| exists()).unwrap(), [true, true]);
        assert!(Io::Uring.block_on(exists()).is_err());
        let Ok(Choice::Portable { refusal }) = Io::Auto.check(&config) else { panic!() };
        return report(refusal.map_or(Ok(()), Err));
    }
    let said = in_child("clients_and_stores_start_with_little_lockable_memory");
    assert!(said.contains("RLIMIT_MEMLOCK"), "{said}");
}

#[test]
#[ignore = "needs io_uring"]
fn clients_start_where_a_ring_cannot_be_entered() {
    let hinder = || refuse(libc::SYS_io_uring_enter);
    assert_only_clients_fall_back("clients_start_where_a_ring_cannot_be_entered", hinder);
}

#[test]
#[ignore = "needs io_uring"]
fn clients_start_where_only_the_trial_rings_open() {
    assert_only_clients_fall_back("clients_start_where_only_the_trial_rings_open", || {
        refuse_above(libc::SYS_io_uring_setup, 9);
        executor::check().unwrap();
    });
}

fn memory_kib(name: &str) -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix(name)).unwrap();
    line.split_whitespace().next().unwrap().parse().unwrap()
}

async fn assert_a_large_read_leaves_no_memory(path: &std::path::Path) {
    // The C library returns a block of this size to the kernel at once.
    const BYTES: usize = 64 << 20;
    let file = pinion_runtime::fs::OpenOptions::write().open(path).await.unwrap();
    file.set_len(BYTES as u64).await.unwrap();
    assert_eq!(file.read_at(0, BYTES).await.unwrap().len(), BYTES);
    let kept_kib = memory_kib("RssAnon:");
    assert!(kept_kib < BYTES as u64 >> 10, "{kept_kib} KiB are resident after a read");
}

fn become_a_user(limit_bytes: u64) {
    resources::raise_open_files().unwrap();
    limit_locked_memory(limit_bytes);
    // The limit is for all processes of a user: this one gets a user of its own.
    let user = 100_000 + std::process::id();
    // SAFETY: the call takes no memory. Root may lock what it likes; anybody else is refused the
    // call, and limited anyway.
    unsafe { libc::syscall(libc::SYS_setuid, user) };
}

/// What cores do that start with little lockable memory.
fn report_with_locked_memory(limit_bytes: u64, cores: usize) {
    become_a_user(limit_bytes);
    let started = std::sync::Arc::new(std::sync::Barrier::new(cores));
    let config = ExecutorConfig::unpinned(cores);
    let registered = executor::check_config(&config).unwrap();
    let ran = Io::Uring.run(&config, |core| async move {
        started.wait();
        let path = std::env::temp_dir().join(format!("pinion-{}-{core}", std::process::id()));
        pinion_runtime::fs::write_atomically(&path, b"written").await.unwrap();
        let read = pinion_runtime::fs::read(&path).await.unwrap();
        if core.0 == 0 {
            assert_a_large_read_leaves_no_memory(&path).await;
        }
        pinion_runtime::fs::remove_file(&path).await.unwrap();
        read == b"written"
    });
    let peak_kib = memory_kib("VmHWM:");
    assert!(peak_kib < 256 << 10, "buffers that are not registered took {peak_kib} KiB");
    println!("\n<<<registered {registered}, ran {:?}>>>", ran.unwrap());
}

#[test]
#[ignore = "needs root and io_uring"]
fn a_few_cores_register_the_smallest_pool() {
    if is_child() {
        rustix::thread::disable_transparent_huge_pages(true).unwrap();
        return report_with_locked_memory(8 << 20, 2);
    }
    let said = in_child("a_few_cores_register_the_smallest_pool");
    assert!(said.contains("registered 65536, ran [true, true]"), "{said}");
}

#[test]
#[ignore = "needs root and io_uring"]
fn the_rings_of_128_cores_fit_into_the_usual_limit() {
    if is_child() {
        return report_with_locked_memory(8 << 20, 128);
    }
    let said = in_child("the_rings_of_128_cores_fit_into_the_usual_limit");
    assert_eq!(said, format!("registered 0, ran {:?}", [true; 128]));
}

/// Whether rings count against the limit depends on the kernel.
#[test]
#[ignore = "needs root and io_uring"]
fn cores_start_whether_or_not_their_rings_fit() {
    if is_child() {
        become_a_user(512 << 10);
        let started = std::sync::Arc::new(std::sync::Barrier::new(32));
        let ran = Io::Auto.run(&ExecutorConfig::unpinned(32), |_| async move { started.wait() });
        assert_eq!(ran.unwrap().len(), 32);
        return report(Ok(()));
    }
    assert_eq!(in_child("cores_start_whether_or_not_their_rings_fit"), "started");
}

#[test]
#[ignore = "needs root and io_uring"]
fn cores_start_without_registered_buffers() {
    if is_child() {
        return report_with_locked_memory(600 << 10, 4);
    }
    let said = in_child("cores_start_without_registered_buffers");
    assert!(said.contains("registered 0, ran [true, true, true, true]"), "{said}");
}

/// glommio aborts the process if its barrier fails.
#[test]
#[ignore = "needs io_uring"]
fn a_core_that_sleeps_interrupts_no_other() {
    use pinion_runtime::fs::{ALIGNMENT, Buffer, OpenOptions, remove_file};
    let name = format!("barrier-{}", std::process::id());
    let path = std::path::Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
    let work = || async move {
        refuse(libc::SYS_membarrier);
        let file = OpenOptions::write().create_new().open(&path).await.unwrap();
        for _ in 0..20 {
            file.write_at(Buffer::zeroed(ALIGNMENT), 0).await.unwrap();
            pinion_runtime::sleep(std::time::Duration::from_millis(1)).await;
        }
        remove_file(&path).await.unwrap();
        file.read_at(0, ALIGNMENT).await.unwrap().len()
    };
    assert_eq!(
        std::thread::spawn(|| executor::block_on(work())).join().unwrap().unwrap(),
        ALIGNMENT
    );
}

/// The rings of a core that has ended count against the limit for a moment longer.
#[test]
#[ignore = "needs root and io_uring"]
fn cores_that_follow_each_other_leave_no_descriptor_and_no_thread() {
    let name = "cores_that_follow_each_other_leave_no_descriptor_and_no_thread";
    if !is_child() {
        return assert_eq!(in_child(name), "started");
    }
    let count = || ["/proc/self/fd", "/proc/self/task"].map(|it| read_dir(it).unwrap().count());
    let core = || Io::Uring.block_on(pinion_runtime::fs::exists("/")).unwrap().unwrap();
    become_a_user(8 << 20);
    assert!(core());
    let [descriptors, threads] = count();
    assert!((0..200).all(|_| core()));
    let begun = pinion_runtime::now();
    while count()[0] > descriptors || count()[1] > threads {
        assert!(begun.elapsed().as_secs() < 20, "{:?} after {descriptors}, {threads}", count());
        std::thread::sleep(std::time::Duration::from_millis(10));
    }
    report(Ok(()));
}
