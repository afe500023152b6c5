//! Secure clusters of real stores, with real certificates.

mod authority_key;
mod backup_role;
mod bad_input;
mod changes;
mod folders;
mod leases;
mod limit_records;
mod operating;
mod reload;
mod reports;
mod restores;
mod revocation;
mod waiting;
mod withdrawn;

use super::process::{PINION, Server, assert_refused, scratch, server, text};
use serde_json::Value;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Command, Output};
use std::time::{Duration, Instant};

/// A folder in which commands run, and the store that they connect to.
struct Home {
    folder: tempfile::TempDir,
    address: String,
}

impl Home {
    fn new() -> Self {
        Self { folder: scratch(), address: "127.0.0.1:0".to_owned() }
    }

    /// With one secure store in `s1`, and an administrator in `admin`.
    fn secure() -> (Self, Server) {
        let mut home = Self::new();
        home.done("init --secure --data-dir s1 --certs admin");
        let store = home.start("s1", &[]);
        home.address.clone_from(&store.address);
        (home, store)
    }

    fn path(&self) -> &Path {
        self.folder.path()
    }

    fn server(&self, directory: &str, more: &[&str]) -> Command {
        let mut command = server(Path::new(directory), "127.0.0.1:0", more);
        command.current_dir(self.path());
        command
    }

    fn start(&self, directory: &str, more: &[&str]) -> Server {
        Server::begin(self.server(directory, more))
    }

    fn attempt(&self, line: &str) -> Output {
        let mut command = Command::new(PINION);
        command.args(line.split(' ')).current_dir(self.path()).env_clear();
        command.env("PINION_CONNECT", &self.address).output().unwrap()
    }

    #[track_caller]
    fn done(&self, line: &str) -> String {
        let output = self.attempt(line);
        assert!(output.status.success(), "{line}: {}", text(&output.stderr));
        text(&output.stdout)
    }

    #[track_caller]
    fn refused(&self, line: &str, said: &[&str]) {
        assert_refused(&self.attempt(line), 3, said);
    }

    /// A change of users reaches a busy store only after its command has returned.
    #[track_caller]
    fn soon_done(&self, line: &str) {
        wait_for(|| self.attempt(line).status.success());
    }

    #[track_caller]
    fn soon_refused(&self, line: &str, said: &[&str]) {
        wait_for(|| !self.attempt(line).status.success());
        self.refused(line, said);
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.path().join(file)).unwrap_or_default()
    }

    /// Waits until something holds of how all three stores are secured.
    #[track_caller]
    fn wait_for_stores(&self, certs: &str, holds: impl Fn(&Value) -> bool) {
        wait_for(|| {
            let status = self.attempt(&format!("cluster status --output json --certs {certs}"));
            let status: Value = serde_json::from_slice(&status.stdout).unwrap_or_default();
            let stores = status["security"]["stores"].as_array().cloned().unwrap_or_default();
            stores.len() == 3 && stores.iter().all(&holds)
        });
    }
}

#[track_caller]
fn wait_for(is_so: impl Fn() -> bool) {
    let begun = Instant::now();
    while !is_so() {
        assert!(begun.elapsed() < Duration::from_mins(1), "it does not come to that");
        std::thread::sleep(Duration::from_millis(100));
    }
}

#[test]
fn eight_commands_give_three_secure_stores_and_a_client_with_a_prefix() {
    let (home, first) = Home::secure();
    let tokens = home.done("token create --join --count 2 --certs admin");
    let tokens: Vec<_> = tokens.lines().collect();
    let join = |token| ["--join", &first.address, "--join-token", token];
    let _second = home.start("s2", &[&join(tokens[0])[..], &["--io", "portable"]].concat());
    let third =
        home.start("s3", &[&join(tokens[1])[..], &["--cores", "2", "--labels", "zone=c"]].concat());
    wait_for(|| home.done("cluster stores --certs admin").contains("zone=c"));
    home.refused("cluster labels 1 zone=c --certs s3/certs", &["speak for store 1"]);
    home.done("user add app --write app/ --certs admin");
    home.done("cert client app --out app --certs admin");
    home.soon_done("raw put app/1 plum --certs app");

    let status = home.done("cluster status --wait --timeout 60s --certs admin");
    assert!(status.contains("stores   3") && status.contains("security only TLS"), "{status}");
    home.refused(
        "raw put other 1 --certs app",
        &["user app may not read or write the key \"other\""],
    );
    assert_eq!(text(&home.attempt("cluster regions --certs app").stderr), "");
    home.refused("cluster split m --certs app", &["user app may not"]);
    home.refused("backup create b --certs app", &["permission denied"]);
    home.done("token create app --out by-token --certs admin");
    home.soon_done("txn put app/2 pear --certs by-token");
    assert_eq!(home.done("txn scan --prefix app/ --certs app"), "app/2\tpear\n");
    assert_eq!(
        home.done("export raw - --prefix app/ --format tsv --no-header --certs app"),
        "app/1\tplum\n"
    );
    home.done("backup create b --certs admin");
    home.done("cert monitor probe --out probe --certs admin");
    for line in
        ["cluster status", "cluster stores", "cluster regions", "top --once", "txn safe-point"]
    {
        home.done(&format!("{line} --certs probe"));
    }

    let spent = home.server("s4", &join(tokens[0])).output().unwrap();
    assert_refused(&spent, 3, &["the join token was spent for store 2"]);
    assert!(third.stop().success());
    let _third = home.start("s3", &join(tokens[1]));
    home.done("cert store 7 --out seventh --certs admin");
    let _seventh = home.start("s7", &["--join", &first.address, "--certs", "seventh"]);
    assert!(home.done("cluster stores --certs admin").lines().last().unwrap().starts_with("7 "));

    home.done("cert revoke app --certs admin");
    home.soon_refused("raw get app/1 --certs app", &["was revoked"]);
    let logs = || ["s1", "s2", "s3", "s7"].map(|it| home.read(&format!("{it}/audit.log"))).concat();
    wait_for(|| logs().contains("was revoked"));
    for (said, is_there) in [
        ("\"event\":\"login\"", true),
        ("write the key", true),
        ("SetUser", true),
        ("plum", false),
        (tokens[0], false),
        (home.read("by-token/token").trim(), false),
    ] {
        assert_eq!(logs().contains(said), is_there, "{said}");
    }
    for file in
        ["s1", "s2", "s2/certs/tls.key", "s1/audit.log", "admin", "admin/ca.key", "by-token/token"]
    {
        let mode = fs::metadata(home.path().join(file)).unwrap().permissions().mode();
        assert_eq!(mode & 0o077, 0, "{file}");
    }
}

#[test]
fn large_values_and_the_benchmark_go_through_tls() {
    let (home, _store) = Home::secure();
    home.done("user add bench --write user --certs admin");
    home.done("cert client bench --out bench --certs admin");
    home.soon_done("user whoami --certs bench");
    for options in [
        "raw --workload a --value-size 3M --records 4 --depth 2",
        "raw --workload e --records 100",
        "txn --workload transfer --records 100",
        "txn --workload transfer --records 100 --through-store",
    ] {
        let rest = "--duration 300ms --warmup 0s --connections 2 --timeout 60s --reports none";
        home.done(&format!("bench {options} {rest} --certs bench"));
    }
}
