//! `cargo xtask s3`: backs a store up to a real S3 server on loopback, and restores it. The server
//! is SeaweedFS from conda-forge.

use crate::server::{Server, found, free_port};
use crate::{setup, shell, workspace};
use anyhow::{Context, Result, bail, ensure};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

const KEY_ID: &str = "pinion-key-id";
const SECRET: &str = "pinion-secret-key";
const URL: &str = "s3://backups/cluster/one";
const START_MAX: Duration = Duration::from_mins(2);

/// A folder, the program, and the S3 server that it uses.
struct Setting {
    home: PathBuf,
    pinion: PathBuf,
    endpoint: String,
}

pub(crate) fn run(program: Option<PathBuf>) -> Result<()> {
    let pinion = program.map_or_else(|| workspace::build_tested("pinion"), Ok)?.canonicalize()?;
    let weed = setup::conda("seaweedfs").context("this task needs SeaweedFS")?.join("bin/weed");
    let folder = tempfile::TempDir::with_prefix_in("s3-", workspace::target().canonicalize()?)?;
    let (_s3, endpoint) = start_s3(&weed, folder.path())?;
    let setting = Setting { home: folder.path().to_owned(), pinion, endpoint };
    let ((_source, source), (_target, target)) = (setting.store("a")?, setting.store("b")?);
    let run = |store: &str, line: &str| shell::output(&mut setting.command(store, line));

    // The pairs do not compress, so they need several data files.
    let value = || std::iter::repeat_with(fastrand::alphanumeric).take(1000).collect::<String>();
    let pairs: Vec<_> = (0..10_000).map(|key| format!("{key:05}\t{}\n", value())).collect();
    fs::write(setting.home.join("pairs"), pairs.concat())?;
    run(&source, "raw batch-put --per-region pairs")?;
    run(&source, "txn put account 100")?;
    for (change, options) in [("put a 1", ""), ("put b 2", ""), ("delete 05000", " --incremental")]
    {
        run(&source, &format!("raw {change}"))?;
        print!("{}", run(&source, &format!("backup create {URL}{options}"))?);
    }
    let removed = run(&source, &format!("backup prune {URL} --keep 1"))?;
    let listed = run(&source, &format!("backup list {URL} --output json"))?;
    ensure!((removed.lines().count(), listed.lines().count()) == (1, 2), "{removed}{listed}");
    print!("{removed}{}", run(&source, &format!("backup verify {URL}"))?);
    print!("{}", run(&target, &format!("restore {URL}"))?);
    for scan in ["raw scan --limit 100000", "txn scan"] {
        ensure!(run(&source, scan)? == run(&target, scan)?, "`{scan}` differs after the restore");
    }
    let (_third, third) = setting.store("c")?;
    setting.undo_a_deletion(&source, &third)?;

    let mut wrong = setting.command(&source, &format!("backup create {URL}"));
    let refused = wrong.env("AWS_SECRET_ACCESS_KEY", format!("{SECRET}-wrong")).output()?;
    let message = String::from_utf8_lossy(&refused.stderr);
    let has_secret = message.contains(SECRET) || message.contains(KEY_ID);
    ensure!(!refused.status.success() && message.contains(URL) && !has_secret, "{message}");
    println!("with a wrong secret: {}", message.trim());
    Ok(())
}

impl Setting {
    /// Follows a change and a deletion, and restores the state between them.
    fn undo_a_deletion(&self, source: &str, target: &str) -> Result<()> {
        let run = |store: &str, line: &str| shell::output(&mut self.command(store, line));
        let follow = format!("backup follow {URL} --every 200ms");
        let _follower = Server::spawn(&mut self.command(source, &follow))?;
        run(source, "txn put account 90")?;
        let versions = run(source, "txn history account --output json")?;
        let put: serde_json::Value = versions.lines().next().unwrap_or_default().parse()?;
        run(source, "txn delete account")?;
        let (restore, begun) =
            (format!("restore {URL} --until {}", put["commit_ts"]), Instant::now());
        // It is refused, and writes nothing, until the changes reach that time.
        while let Err(error) = run(target, &restore) {
            ensure!(begun.elapsed() < START_MAX, error);
            std::thread::sleep(Duration::from_millis(500));
        }
        ensure!(run(target, "txn get account")?.trim() == "90", "`{restore}` gave another state");
        println!("`{restore}` has undone a deletion");
        Ok(())
    }

    fn store(&self, name: &str) -> Result<(Server, String)> {
        let directory = self.home.join(name);
        found(&self.pinion, &directory)?;
        let mut command = Command::new(&self.pinion);
        command.args(["server", "--cpus", "none", "--cores", "1", "--memory", "256M"]);
        Server::start(command.arg("--data-dir").arg(directory))
    }

    /// A command that gets no credentials and no proxy from the caller's environment.
    fn command(&self, store: &str, line: &str) -> Command {
        let mut command = Command::new(&self.pinion);
        command.args(line.split(' ')).current_dir(&self.home).env_clear().envs([
            ("PINION_CONNECT", store),
            ("AWS_ENDPOINT_URL", &self.endpoint),
            ("AWS_ALLOW_HTTP", "true"),
            ("AWS_ACCESS_KEY_ID", KEY_ID),
            ("AWS_SECRET_ACCESS_KEY", SECRET),
        ]);
        command
    }
}

/// Starts the server, and makes the bucket. Returns the server with its URL.
fn start_s3(weed: &Path, home: &Path) -> Result<(Server, String)> {
    let identities = serde_json::json!({"identities": [{
        "name": "pinion",
        "credentials": [{"accessKey": KEY_ID, "secretKey": SECRET}],
        "actions": ["Admin", "Read", "Write", "List"],
    }]});
    fs::write(home.join("s3.json"), identities.to_string())?;
    let command = |arguments: &str| {
        let mut command = Command::new(weed);
        command.args(arguments.split(' ')).current_dir(home).env_clear();
        command
    };
    let mut server = command(
        "server -ip=127.0.0.1 -ip.bind=127.0.0.1 -dir=. -master.telemetry=false -volume.max=20 \
         -master.volumeSizeLimitMB=64 -s3 -s3.config=s3.json -s3.port.iceberg=0 \
         -filer.localSocket=filer.socket -s3.localSocket=s3.socket",
    );
    let mut ports = Vec::new();
    for service in ["master", "s3", "volume", "filer"] {
        let (http, grpc) = (free_port()?, free_port()?);
        server.arg(format!("-{service}.port={http}")).arg(format!("-{service}.port.grpc={grpc}"));
        ports.push((http, grpc));
    }
    let log = home.join("s3.log");
    let mut server = Server::spawn(server.stderr(File::create(&log)?))?;
    let (address, begun) = (format!("127.0.0.1:{}", ports[1].0), Instant::now());
    while std::net::TcpStream::connect(&address).is_err() {
        if !server.is_running()? || begun.elapsed() > START_MAX {
            bail!("SeaweedFS does not start: {}", fs::read_to_string(&log)?);
        }
        std::thread::sleep(Duration::from_millis(200));
    }
    fs::write(home.join("script"), "s3.bucket.create -name backups\n")?;
    let mut create = command(&format!("shell -master=127.0.0.1:{}.{}", ports[0].0, ports[0].1));
    shell::quietly(create.stdin(File::open(home.join("script"))?))?;
    Ok((server, format!("http://{address}")))
}
