//! A store's certificates: where they are, how a new store gets them, and the thread that reads
//! them again and writes the audit log.

mod enroll;

use super::audit_log::AuditLog;
use super::data_dir::{FORMAT_FILE, SECURE_VERSION, VERSION, format_file};
use super::run::{Process, StopSignal};
use crate::certs::IN_DATA_DIR;
use crate::config::Config;
use anyhow::{Result, anyhow, ensure};
use futures_util::future::{Either, select};
use pinion_console::exit;
use pinion_console::failure::Failure;
use pinion_runtime::now;
use pinion_security::{Credentials, Folder, Gate, Mode, ShutOut};
use std::net::IpAddr;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::Path;
use std::thread::JoinHandle;
use std::time::Duration;

/// A store that has taken only TLS has this file, and does not start without certificates.
const MARK: &str = "SECURE";
/// The file with the revoked keys and the removed stores.
const SHUT_OUT: &str = "shut-out";
/// How often the folder is read.
const RELOAD_EVERY: Duration = Duration::from_secs(1);

/// The hosts that a new certificate of the store is for.
pub fn hosts(config: &Config) -> Vec<String> {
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

/// Whether the store uses its own folder instead of the one that its settings name.
pub fn passes_over_certs(config: &Config) -> bool {
    config.certs.as_ref().is_some_and(|given| folder(config).path() != given.as_path())
}

/// Makes the gate of a store that starts. A new store spends its join token first. It returns the
/// signal for further use, or `None` if that has come meanwhile.
pub(super) async fn open_gate(
    config: Config,
    process: Process,
    mut stop: StopSignal,
) -> Result<Option<(Gate, StopSignal)>> {
    let folder = folder(&config);
    if let Some(token) = config.join_token.as_ref().filter(|_| !folder.has(Folder::CHAIN)) {
        let enrolled = Box::pin(enroll::enroll(&config, &folder, token, process));
        match select(enrolled, &mut stop).await {
            Either::Left((enrolled, _)) => enrolled?,
            Either::Right((signal, _)) => {
                log::info!("stopping before the store had its certificate: {signal}");
                return Ok(None);
            }
        }
    }
    Ok(Some((gate_of(&config, folder)?, stop)))
}

/// Why a store with these settings may not start unless it has certificates.
pub fn problem_without_certificates(config: &Config) -> Option<String> {
    (config.is_exposed() && !config.insecure).then(|| {
        format!(
            "listen is {}, which is beyond loopback, and the store has no certificates: whoever \
             reaches it could read and write all the data. Found a new cluster with `pinion init \
             --secure`, join a secure one with --join-token, or give --certs DIR; see \
             docs/security.md. On a network that you trust, give --insecure, set \
             PINION_INSECURE=true, or put `insecure = true` in the file",
            config.listen
        )
    })
}

/// Refuses a store that needs certificates and has none, before it changes its directory. If this
/// user may not read them, a later step of the start fails, and names the missing permission.
pub(super) fn check_exposure(config: &Config) -> Result<()> {
    let needs_certificates = problem_without_certificates(config).is_some();
    if needs_certificates && !is_unreadable(&folder(config)) { check(config) } else { Ok(()) }
}

/// Checks the certificates as a start does, unless the start would get them first.
pub(super) fn check(config: &Config) -> Result<()> {
    let folder = folder(config);
    let is_named = config.certs.is_some() || !config.data_dir.as_os_str().is_empty();
    if config.join_token.is_some() && !folder.has(Folder::CHAIN) {
        return Ok(());
    }
    if !is_named {
        return permit_plain(config);
    }
    // The store may run as another user.
    if is_unreadable(&folder) {
        log::warn!("this user may not read {}, so it is not checked", folder.path().display());
        return Ok(());
    }
    credentials_of(config, folder).map(drop)
}

fn is_unreadable(folder: &Folder) -> bool {
    #[expect(clippy::disallowed_types, reason = "no core runs")]
    let key = std::fs::File::open(folder.path().join(Folder::KEY));
    key.is_err_and(|error| error.kind() == std::io::ErrorKind::PermissionDenied)
}

/// Fails unless the store may run without certificates.
fn permit_plain(config: &Config) -> Result<()> {
    let Some(why) = problem_without_certificates(config) else { return Ok(()) };
    // A volume that is mounted late may bring the certificates, so a service manager should retry.
    let has_data = config.data_dir.join(FORMAT_FILE).exists();
    Err(Failure::new(if has_data { exit::USAGE } else { exit::ERROR }, why).into())
}

fn credentials_of(config: &Config, folder: Folder) -> Result<Credentials> {
    let (path, mark) = (folder.path().join(Folder::CHAIN), config.data_dir.join(MARK));
    let is_meant = config.certs.is_some() || folder.has(Folder::KEY);
    ensure!(
        !is_meant || folder.has(Folder::CHAIN),
        "{} is missing: give --join-token, or make it with `pinion cert store`",
        path.display()
    );
    let credentials = Credentials::of_store_at(folder, hosts(config).pop())?;
    if credentials.mode() == Mode::Plain {
        ensure!(
            !mark.exists(),
            "this store has had TLS: give --certs DIR, or remove {} to let everybody in",
            mark.display()
        );
        permit_plain(config)?;
    }
    Ok(credentials)
}

fn gate_of(config: &Config, folder: Folder) -> Result<Gate> {
    let credentials = credentials_of(config, folder)?;
    let (mode, is_exposed) = (credentials.mode(), config.is_exposed());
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
    gate.shut_out(&read_shut_out(&config.data_dir)?);
    Ok(gate)
}

/// Reads the revoked keys and removed stores. A store does not start if this fails.
pub fn read_shut_out(data_dir: &Path) -> Result<ShutOut> {
    let listed = Folder::new(data_dir).read(SHUT_OUT)?.unwrap_or_default();
    let path = data_dir.join(SHUT_OUT);
    String::from_utf8_lossy(&listed).parse().map_err(|why| anyhow!("{} {why}", path.display()))
}

/// Notes that a store takes only TLS. Neither this release nor an earlier one then serves its data
/// without.
pub fn mark(data_dir: &Path) -> Result<()> {
    let data_dir = Folder::new(data_dir);
    data_dir.write(FORMAT_FILE, format_file(SECURE_VERSION))?;
    let text = "This store takes only TLS, and does not start without its certificates.\n";
    Ok(data_dir.write(MARK, text)?)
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
    let (mut unfit, mut tls_mismatch) = (None, None);
    // The directory may be missing, or be the mount point of a volume that is gone.
    let identity = || data_dir.metadata().ok().map(|it| (it.dev(), it.ino()));
    let at_start = identity();
    let may_write = || identity() == at_start;
    while !stopped.is_disconnected() {
        if now() >= reload_at {
            failure = reload(gate.credentials(), failure);
            if gate.credentials().mode() == Mode::Tls
                && !data_dir.join(MARK).exists()
                && may_write()
            {
                // A full disk is reported elsewhere, and the next round tries again.
                drop(mark(data_dir));
            }
            if !data_dir.join(SHUT_OUT).exists() {
                kept = ShutOut::default();
            }
            unfit = log_fitness(gate, unfit.as_deref());
            let earlier = std::mem::replace(&mut tls_mismatch, gate.tls_mismatch());
            if let Some(why) =
                tls_mismatch.as_ref().filter(|_| tls_mismatch != earlier && unfit.is_none())
            {
                log::warn!("connections to another store fail: {why}");
            }
            if may_write() {
                log.write_dropped(gate.audit());
            }
            reload_at = now() + RELOAD_EVERY;
        }
        let is_plain = gate.credentials().mode() == Mode::Plain;
        // The wait ends early when the store stops.
        let _ = stopped.recv_timeout(if is_plain { RELOAD_EVERY } else { GATHER });
        // Entries wait in their queue, which counts those that it drops.
        if !may_write() {
            continue;
        }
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

/// Returns why others must refuse the store, and logs it if that has changed.
fn log_fitness(gate: &Gate, earlier: Option<&str>) -> Option<String> {
    let unfit = gate.unfit();
    match unfit.as_deref() {
        same if same == earlier => {}
        Some(why) => log::error!("other stores or clients must refuse this store: {why}"),
        None => log::info!("the store's certificate is valid again"),
    }
    unfit
}

/// Reads the folder again. Returns its error, and whether the log has said it.
fn reload(credentials: &Credentials, earlier: Option<(String, bool)>) -> Option<(String, bool)> {
    let reloaded = credentials.reload();
    let mode = credentials.mode();
    match reloaded.map_err(|error| error.to_string()) {
        Ok(has_changed) => {
            let kinds =
                if mode == Mode::Tls { "only TLS" } else { "connections with and without TLS" };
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
