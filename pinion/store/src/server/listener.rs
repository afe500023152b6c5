//! The listeners of the cores.

use crate::config::Config;
use anyhow::{Context as _, Result, anyhow};
use pinion_runtime::net::TcpListener;
use pinion_types::CoreId;
use socket2::{Domain, Socket, Type};
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

/// How long a start waits for its port. The kernel takes the rings of a killed process apart after
/// the process is gone, some milliseconds later on a quiet machine, and until then its listener is
/// there.
const LISTEN_WAIT_MAX: Duration = Duration::from_secs(2);
/// How often it tries.
const LISTEN_REST: Duration = Duration::from_millis(10);

/// The listener of a core.
pub(super) async fn listen(first: SocketAddr, core: CoreId) -> Result<TcpListener> {
    let (address, begun) = (address_of(first, core)?, pinion_runtime::now());
    loop {
        match TcpListener::bind(address) {
            Err(error)
                if error.kind() == ErrorKind::AddrInUse && begun.elapsed() < LISTEN_WAIT_MAX =>
            {
                pinion_runtime::sleep(LISTEN_REST).await;
            }
            bound => return bound.map_err(|error| refusal(core, address, &error)),
        }
    }
}

/// Tries the store's addresses, without keeping a store from them.
pub(super) fn check(config: &Config) -> Result<()> {
    let status = config.status_address();
    if let Err(error) = try_bind(status) {
        let is_final = config.status.is_some() && error.kind() == ErrorKind::AddrNotAvailable;
        anyhow::ensure!(!is_final, "the status pages cannot listen on {status}: {error}");
        log::warn!("the status pages cannot listen on {status} now: {error}");
    }
    for core in (0..).map(CoreId).take(config.core_count()) {
        let address = address_of(config.listen, core)?;
        let Err(error) = try_bind(address) else { continue };
        // The store itself may be running, and it may have other rights than this process.
        if !matches!(error.kind(), ErrorKind::AddrInUse | ErrorKind::PermissionDenied) {
            return Err(refusal(core, address, &error));
        }
        log::warn!("{}", refusal(core, address, &error));
        break;
    }
    Ok(())
}

/// The addresses under which other stores and clients reach the cores.
pub(super) fn advertised(config: &Config, addresses: &[SocketAddr]) -> Vec<String> {
    let host = config.advertised_host();
    let address = |port: u16| match host.parse::<IpAddr>() {
        Ok(ip) => SocketAddr::new(ip, port).to_string(),
        Err(_) => format!("{host}:{port}"),
    };
    addresses.iter().map(|listens| address(listens.port())).collect()
}

/// The address of core n: n ports above core 0's, or any free port when that is 0.
fn address_of(first: SocketAddr, core: CoreId) -> Result<SocketAddr> {
    let mut address = first;
    if first.port() != 0 {
        let port = first.port().checked_add(core.0);
        address
            .set_port(port.with_context(|| format!("core {core} would listen above port 65535"))?);
    }
    Ok(address)
}

fn try_bind(address: SocketAddr) -> io::Result<()> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    socket.set_reuse_address(true)?;
    socket.bind(&address.into())
}

fn refusal(core: CoreId, address: SocketAddr, error: &io::Error) -> anyhow::Error {
    let why = match error.kind() {
        ErrorKind::AddrInUse => {
            "another process does already; stop it, or choose another --listen. A store takes one \
             port for each core"
        }
        ErrorKind::AddrNotAvailable => {
            "this machine has no such address; give --listen one that it has, and --advertise the \
             one under which others reach it"
        }
        _ => &error.to_string(),
    };
    anyhow!("core {core} cannot listen on {address}: {why}")
}
