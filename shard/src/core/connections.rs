//! The connections of clients and of other stores, once the core accepts them.

use crate::core::closes::Closes;
use crate::core::pipe::Pipe;
use pinion_capnp::server::{Activity, Pool};
use pinion_runtime::net::TcpStream;
use pinion_types::CoreId;
use std::cell::{OnceCell, RefCell};
use std::rc::{Rc, Weak};

/// Serves a core's connections, however they have come to it.
pub(crate) trait Server {
    /// Serves a socket that was accepted on the port of a core. `held` lives as long as it does.
    fn take(self: Rc<Self>, socket: TcpStream, port: CoreId, held: Box<dyn Send>);

    /// Opens a connection for the core itself, which has all rights.
    fn open_pipe(self: Rc<Self>) -> Pipe;

    /// Whether the core may have another connection.
    fn has_room(&self) -> bool;

    /// Ends the oldest handshake, and returns whether there was one.
    fn end_handshake(&self) -> bool;
}

#[derive(Default)]
pub(crate) struct Connections {
    pub(crate) pool: OnceCell<Rc<Pool>>,
    /// All cores of the store have a clone.
    pub(crate) activity: RefCell<Activity>,
    /// The listener and the connections own it.
    pub(crate) server: OnceCell<Weak<dyn Server>>,
    pub(crate) closes: Closes,
}

impl Connections {
    pub(crate) fn server(&self) -> Option<Rc<dyn Server>> {
        self.server.get()?.upgrade()
    }
}
