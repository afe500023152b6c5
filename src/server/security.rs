//! A store's certificates: where they are, how a new store gets them, and the thread that reads
//! them again and writes the audit log.

use super::audit_log::AuditLog;
use super::data_dir::{self, FORMAT_FILE, SECURE_VERSION, VERSION, format_file};
use crate::certs::IN_DATA_DIR;
use crate::config::Config;
use anyhow::{Context as _, Result, anyhow, bail, ensure};
use pinion_capnp::identity::{Enroll, Enrolled};
use pinion_capnp::{Client, ClientError};
use pinion_runtime::net::resolve;
use pinion_runtime::time::timeout;
use pinion_runtime::{now, sleep};
use pinion_security::{Certificate, Credentials, Folder, Gate, JoinToken, Mode, ShutOut};
use std::net::IpAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::thread::JoinHandle;
use std::time::Duration;

/// A store that has taken only TLS has this file, and does not start without certificates.
const MARK: &str = "SECURE";
/// The file with the revoked keys and the removed stores.
const SHUT_OUT: &str = "shut-out";
/// How often the folder is read.
const RELOAD_EVERY: Duration = Duration::from_secs(1);
/// Rounds through the stores of `--join` at most, the pause between two, and the time for one
/// store.
const ENROLL_ROUNDS_MAX: usize = 10;
const ENROLL_PAUSE: Duration = Duration::from_millis(500);
const ENROLL_MAX: Duration = Duration::from_secs(8);

/// The hosts that a new certificate of the store is for.
pub(crate) fn hosts(config: &Config) -> Vec<String> {
    let host = config.advertised_host();
    let is_any = host.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified());
    if is_any { Vec::new() } else { vec![host] }
}

/// Leaves a new data directory to its owner. On some volumes the store may not change that.
pub(super) fn keep_others_out(directory: &Path) {
    if let Err(error) = std::fs::set_permissions(directory, std::fs::Permissions::from_mode(0o700))
    {
        log::warn!("other users may be able to read {}: {error}", directory.display());
    }
}

/// The folder of the store's certificates. A shell in which an administrator has set
/// `PINION_CERTS` can start a store that has its own.
fn folder(config: &Config) -> Folder {
    let own = Folder::new(config.data_dir.join(IN_DATA_DIR));
    let Some(given) = config.certs.as_ref().map(Folder::new) else { return own };
    let subject = given.certificates(Folder::CHAIN).ok().and_then(|mut it| it.remove(0).subject);
    let is_no_stores =
        subject.map_or_else(|| given.has(Folder::TOKEN), |subject| subject.store().is_none());
    if is_no_stores && (own.has(Folder::CHAIN) || config.join_token.is_some()) {
        own
    } else {
        given
    }
}

/// Makes the gate of a store that starts. A new store spends its join token first.
pub(super) async fn open_gate(config: Config) -> Result<Gate> {
    let folder = folder(&config);
    if let Some(token) = config.join_token.as_ref().filter(|_| !folder.has(Folder::CHAIN)) {
        enroll(&config, &folder, token).await?;
    }
    let (path, mark) = (folder.path().join(Folder::CHAIN), config.data_dir.join(MARK));
    let is_meant = config.certs.is_some() || folder.has(Folder::KEY);
    ensure!(
        !is_meant || folder.has(Folder::CHAIN),
        "{} is missing: give --join-token, or make it with `pinion cert store`",
        path.display()
    );
    let credentials = Credentials::of_store(folder)?;
    let (mode, is_exposed) = (credentials.mode(), !config.listen.ip().is_loopback());
    ensure!(
        mode != Mode::Plain || !mark.exists(),
        "this store has had TLS: give --certs DIR, or remove {} to let everybody in",
        mark.display()
    );
    if is_exposed && mode != Mode::Tls {
        log::warn!(
            "listening on {}: there is no authentication, so whoever reaches this address reads \
             and writes all the data; docs/security.md says how to change that",
            config.listen
        );
    }
    let (data_dir, gate) = (Folder::new(&config.data_dir), Gate::new(credentials, is_exposed));
    if mode == Mode::Plain && data_dir.read(FORMAT_FILE)? == Some(format_file(SECURE_VERSION)) {
        data_dir.write(FORMAT_FILE, format_file(VERSION))?;
    }
    let listed = String::from_utf8_lossy(&data_dir.read(SHUT_OUT)?.unwrap_or_default()).parse();
    let path = config.data_dir.join(SHUT_OUT);
    gate.shut_out(&listed.map_err(|why| anyhow!("{} {why}", path.display()))?);
    Ok(gate)
}

/// Notes that a store takes only TLS. Neither this release nor an earlier one then serves its data
/// without.
pub(crate) fn mark(data_dir: &Path) -> Result<()> {
    let data_dir = Folder::new(data_dir);
    data_dir.write(FORMAT_FILE, format_file(SECURE_VERSION))?;
    let text = "This store takes only TLS, and does not start without its certificates.\n";
    Ok(data_dir.write(MARK, text)?)
}

/// Gets the store's certificate. The key is durable before the token is spent, so the store can ask
/// again after a crash.
async fn enroll(config: &Config, folder: &Folder, token: &JoinToken) -> Result<()> {
    ensure!(!config.join.is_empty(), "--join-token needs --join");
    ensure!(
        !data_dir::is_of_a_member(&config.data_dir).await,
        "--join-token is for a new store, and this one belongs to a cluster: give it its \
         certificate with `pinion cert store`"
    );
    let public_key = folder.own_key()?.public();
    let call = Enroll { token: token.secret.clone(), public_key, hosts: hosts(config) };
    let answer = ask_all(&config.join.0, &call, &Credentials::pinned(token.authority)).await;
    let Enrolled { certificate, authorities } = answer.context("cannot get a certificate")?;
    for (name, pem) in [(Folder::AUTHORITIES, authorities), (Folder::CHAIN, certificate)] {
        let all = Certificate::all_of(pem.as_bytes()).context("the cluster's answer")?;
        folder.write_certificates(name, &all)?;
    }
    log::info!("the store's certificates are in {}", folder.path().display());
    Ok(())
}

/// Asks the stores in turn, and again while one is silent and may be the one that can sign.
async fn ask_all(stores: &[String], call: &Enroll, credentials: &Credentials) -> Result<Enrolled> {
    let mut failures = Vec::new();
    for _ in 0..ENROLL_ROUNDS_MAX {
        failures.clear();
        for name in stores {
            match timeout(ENROLL_MAX, ask(name, call, credentials)).await {
                Some(Ok(enrolled)) => return Ok(enrolled),
                Some(Err(error)) => failures.push((name, error)),
                None => failures.push((name, ClientError::TimedOut(ENROLL_MAX))),
            }
        }
        if failures.iter().all(|(_, it)| matches!(it, ClientError::Denied(_) | ClientError::Tls(_)))
        {
            break;
        }
        sleep(ENROLL_PAUSE).await;
    }
    let explain = |(name, why): &(&String, ClientError)| match why {
        ClientError::Overloaded(_) => format!(
            "{name} cannot check the token now: start a majority of the stores, and try again"
        ),
        why => format!("{name}: {why}"),
    };
    let failures: Vec<_> = failures.iter().map(explain).collect();
    bail!(failures.join("; "))
}

async fn ask(
    name: &str,
    call: &Enroll,
    credentials: &Credentials,
) -> Result<Enrolled, ClientError> {
    let mut last = ClientError::Io("it has no address".to_owned());
    for address in resolve(name).await? {
        match Client::connect_with(address, credentials).await {
            Ok(client) => return client.ask_bootstrap(call).await,
            Err(error) => last = error,
        }
    }
    Err(last)
}

/// The thread that reads the certificates again, and writes the audit log and the list of those who
/// are shut out, until this is dropped.
pub(super) struct Keeper {
    stop: Option<flume::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl Keeper {
    pub(super) fn start(gate: Gate, data_dir: &Path) -> Result<Self> {
        let (stop, stopped) = flume::bounded(0);
        let data_dir = data_dir.to_owned();
        let thread = std::thread::Builder::new().name("certs".to_owned());
        let thread = thread.spawn(move || keep(&gate, &data_dir, &stopped));
        let thread = thread.map_err(|error| anyhow!("cannot start a thread: {error}"))?;
        Ok(Self { stop: Some(stop), thread: Some(thread) })
    }
}

impl Drop for Keeper {
    fn drop(&mut self) {
        self.stop = None;
        // A panic of the thread was printed when it happened.
        drop(self.thread.take().map(JoinHandle::join));
    }
}

fn keep(gate: &Gate, data_dir: &Path, stopped: &flume::Receiver<()>) {
    /// How long entries gather after the first one.
    const GATHER: Duration = Duration::from_millis(100);
    let (mut log, entries) = (AuditLog::new(data_dir), gate.audit().entries());
    let (mut reload_at, mut failure, mut kept) = (now(), None, ShutOut::default());
    while !stopped.is_disconnected() {
        if now() >= reload_at {
            failure = reload(gate.credentials(), data_dir, failure);
            log.write_dropped(gate.audit());
            reload_at = now() + RELOAD_EVERY;
        }
        let is_plain = gate.credentials().mode() == Mode::Plain;
        // The wait ends early when the store stops.
        let _ = stopped.recv_timeout(if is_plain { RELOAD_EVERY } else { GATHER });
        log.write(entries.try_iter());
        let all = gate.all_shut_out();
        if !is_plain
            && *all != kept
            && Folder::new(data_dir).write(SHUT_OUT, all.to_string()).is_ok()
        {
            kept.clone_from(&all);
        }
    }
}

/// Reads the folder again. Returns its error, and whether the log has said it.
fn reload(
    credentials: &Credentials,
    data_dir: &Path,
    earlier: Option<(String, bool)>,
) -> Option<(String, bool)> {
    let reloaded = credentials.reload();
    let mode = credentials.mode();
    if mode == Mode::Tls && !data_dir.join(MARK).exists() {
        // A full disk is reported elsewhere, and the next round tries again.
        drop(mark(data_dir));
    }
    match reloaded.map_err(|error| error.to_string()) {
        Ok(has_changed) => {
            let kinds = if mode == Mode::Tls { "only TLS" } else { "TLS and plain connections" };
            has_changed.then(|| log::info!("the certificates are new; the store takes {kinds}"));
            None
        }
        // Files that are being replaced may not fit each other for a moment.
        Err(why) => {
            let seen = earlier.filter(|(earlier, _)| *earlier == why).map(|(_, is_said)| is_said);
            if seen == Some(false) {
                log::error!("the store's certificates stay as they were: {why}");
            }
            Some((why, seen.is_some()))
        }
    }
}
