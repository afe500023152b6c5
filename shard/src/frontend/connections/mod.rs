//! The connections of clients and of other stores, once the core accepts them.

mod accept;
pub(crate) mod closes;
mod handshakes;
pub(crate) mod server;
mod spread;
mod tunnel;

use crate::frontend::connections::closes::Closes;
use crate::frontend::connections::server::CoreServer;
use pinion_capnp_server::{Activity, Pool};
use std::cell::{OnceCell, RefCell};
use std::rc::{Rc, Weak};

#[derive(Default)]
pub(crate) struct Connections {
    pub(super) pool: OnceCell<Rc<Pool>>,
    /// All cores of the store have a clone.
    pub(super) activity: RefCell<Activity>,
    /// The listener and the connections own it.
    pub(super) server: OnceCell<Weak<CoreServer>>,
    pub(super) closes: Closes,
}

impl Connections {
    /// The accepted connections, once the core accepts any.
    pub(crate) fn pool(&self) -> Option<&Rc<Pool>> {
        self.pool.get()
    }

    /// Lets the connections see the activity of those of the other cores.
    pub(crate) fn share_activity(&self, activity: Activity) {
        self.activity.replace(activity);
    }

    pub(crate) fn closes(&self) -> &Closes {
        &self.closes
    }

    pub(super) fn server(&self) -> Option<Rc<CoreServer>> {
        self.server.get()?.upgrade()
    }
}
