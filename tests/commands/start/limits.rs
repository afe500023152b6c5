//! The memory that an idle store keeps, and the limits of containers.

use crate::process::{PINION, Server, run, scratch, server_of, text};
use crate::shortages::{small_segments, until};
use std::fs::{self, File};
use std::path::Path;
use std::process::Command;

#[track_caller]
fn assert_shrinks_below(server: &Server, kib: u64) {
    assert!(until(|| server.resident_kib() < kib), "{} KiB are resident", server.resident_kib());
}

#[test]
#[ignore = "needs small code"]
fn an_idle_core_keeps_under_30_mib_and_returns_the_memory_of_a_load() {
    const IDLE_KIB: u64 = 30 << 10;
    let home = scratch();
    // The bound holds with the default size of segments.
    let options = ["--memory", "64M", "--config", "/dev/null"];
    let directory = home.path().join("store");
    assert!(run(&["init", "--data-dir", directory.to_str().unwrap()]).status.success());
    // Linux maps large folios of the page cache whole, and their sizes depend on how the file was
    // last read or written. A copy in single pages gives the same result every time.
    let copy = home.path().join("pinion");
    let script = r#"dd status=none bs=4096 if="$0" of="$1" && chmod +x "$1""#;
    assert!(Command::new("sh").args(["-c", script, PINION]).arg(&copy).status().unwrap().success());
    let server =
        Server::begin(server_of(copy.to_str().unwrap(), &directory, "127.0.0.1:0", &options));
    assert!(server.peak_kib() < 64 << 10, "the start took {} KiB", server.peak_kib());
    assert_shrinks_below(&server, IDLE_KIB);
    let value = vec![b'v'; 7 << 20];
    // Near its budget the store returns free pages at once, so only its peak shows the load.
    let has_grown = until(|| {
        server.raw_with_input(&["put", "large", "-"], &value).status.success()
            && server.peak_kib() > IDLE_KIB + (20 << 10)
    });
    assert!(has_grown, "the load is too small to show anything");
    // The store has data now, and mimalloc does not purge a page that is partly in use.
    assert_shrinks_below(&server, IDLE_KIB + (10 << 10));
}

/// Founds a store whose log has small segments, and returns the arguments that start it.
fn small_store(home: &Path) -> [String; 4] {
    let (directory, settings) = (home.join("store"), small_segments(home));
    let arguments = ["--data-dir", directory.to_str().unwrap(), "--config", &settings];
    let init = run(&[&["init"], &arguments[..]].concat());
    assert!(init.status.success(), "{}", text(&init.stderr));
    arguments.map(str::to_owned)
}

#[test]
fn an_idle_store_of_32_cores_keeps_under_150_mb() {
    let home = scratch();
    let store = small_store(home.path());
    // Only the second start has a log to read on each core.
    for _ in 0..2 {
        let mut command = Command::new(PINION);
        command.args(["server", "--listen", "127.0.0.1:0", "--cpus", "none", "--cores", "32"]);
        command.args(&store);
        assert_shrinks_below(&Server::begin(command), 150_000_000 / 1024);
    }
}

/// Starts a store, by default of one core. `limits` is a script that writes the files of its
/// topmost control group, in a mount namespace: a machine has each controller in only one version.
/// Returns the processors of the first core, and the log.
fn start_with(limits: &str) -> (String, String) {
    let home = scratch();
    let script = format!(
        "echo $$ > pid; printf '2:memory:/a/b\\n1:cpu:/a/b\\n0::/a/b\\n' > groups
         mount --bind groups /proc/$$/cgroup
         mount -t tmpfs none /sys/fs/cgroup; cd /sys/fs/cgroup; mkdir cpu memory
         export PINION_CORES=1
         {limits}
         exec \"$0\" server --listen 127.0.0.1:0 --memory 1G \"$@\""
    );
    let mut command = Command::new("unshare");
    command.args(["--mount", "sh", "-ec", &script, PINION]).args(small_store(home.path()));
    command.current_dir(&home).stderr(File::create(home.path().join("log")).unwrap());
    let _running = Server::begin(command);
    let read = |name| fs::read_to_string(home.path().join(name)).unwrap();
    assert!(until(|| read("log").contains("serves, version")));
    let threads = fs::read_dir(format!("/proc/{}/task", read("pid").trim())).unwrap();
    let core = threads
        .filter_map(|thread| fs::read_to_string(thread.ok()?.path().join("status")).ok())
        .find(|status| status.starts_with("Name:\tcore-0"));
    (processors(&core.unwrap()), read("log"))
}

fn processors(status: &str) -> String {
    status.lines().find_map(|line| line.strip_prefix("Cpus_allowed_list:\t")).unwrap().to_owned()
}

#[test]
#[ignore = "needs mounts"]
fn a_store_under_a_quota_is_not_pinned_and_knows_its_memory() {
    let (pinned, log) = start_with("echo max 100000 > cpu.max; echo max > memory.high");
    assert_eq!(pinned, pinion_runtime::resources::allowed_processors()[0].to_string());
    assert!(!log.contains("allows only"), "{log}");
    let all = processors(&fs::read_to_string("/proc/self/status").unwrap());
    for limits in [
        "echo 150000 100000 > cpu.max; echo 524288000 > memory.high",
        "echo 100000 > cpu/cpu.cfs_quota_us; echo 100000 > cpu/cpu.cfs_period_us
         echo 524288000 > memory/memory.limit_in_bytes",
    ] {
        let (allowed, log) = start_with(limits);
        assert_eq!(allowed, all, "{limits}");
        assert!(log.contains("allows only 500M"), "{log}");
    }
}

#[test]
#[ignore = "needs mounts"]
fn a_quota_that_is_not_whole_allows_a_core_for_its_fraction() {
    let all = processors(&fs::read_to_string("/proc/self/status").unwrap());
    let two = pinion_runtime::resources::allowed_processors().len().min(2);
    for (quota, cores, said) in [
        (150_000, format!("PINION_CORES={two}"), ["serves", "quota is only 1.500"][two - 1]),
        (150_000, "unset PINION_CORES".to_owned(), "cores is 1, as many as"),
        (50_000, "unset PINION_CORES".to_owned(), "quota is only 0.500"),
    ] {
        // The standard library reads only the files of a group that exists.
        let (allowed, log) = start_with(&format!(
            "mkdir -p a/b cpu/a/b; touch cgroup.controllers a/b/cgroup.controllers
             echo {quota} 100000 > a/b/cpu.max; echo {quota} > cpu/a/b/cpu.cfs_quota_us
             echo 100000 > cpu/a/b/cpu.cfs_period_us; {cores}"
        ));
        assert_eq!(allowed, all, "{quota}, {cores}");
        assert!(log.contains(said), "{log}");
    }
}
