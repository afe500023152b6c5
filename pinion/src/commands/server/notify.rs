//! Tells systemd the state of the store, by the protocol of sd_notify(3).

use pinion_console::outlet::Outlet;
use std::ffi::OsStr;
use std::io;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::LazyLock;
use std::time::Duration;

/// How long a message waits for space in the service manager's socket.
const SEND_MAX: Duration = Duration::from_secs(5);

/// Sends lines of the form `NAME=VALUE`, if a service manager has asked for them.
pub(super) fn notify(state: String) {
    static OUTLET: LazyLock<Outlet> = LazyLock::new(Outlet::start);
    let Some(name) = std::env::var_os("NOTIFY_SOCKET").filter(|name| !name.is_empty()) else {
        return;
    };
    OUTLET.write(move || {
        if let Err(error) = send(&name, &state) {
            log::warn!("cannot notify the service manager at {}: {error}", name.display());
        }
    });
}

fn send(name: &OsStr, state: &str) -> io::Result<()> {
    let address = match name.as_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name)?,
        None => SocketAddr::from_pathname(name)?,
    };
    let socket = UnixDatagram::unbound()?;
    socket.set_write_timeout(Some(SEND_MAX))?;
    socket.send_to_addr(state.as_bytes(), &address).map(drop)
}
