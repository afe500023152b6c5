//! Connections: one to each address, made when it is first wanted. The client of a gateway has one
//! for each [`TrafficClass`].

use super::Home;
use super::doubts::{Doubts, Revival};
use super::in_store::OWN_CORE;
use super::replacement::OtherStore;
use futures_util::FutureExt as _;
use futures_util::future::{LocalBoxFuture, Shared};
use pinion_capnp::client::scope::{Scope, TrafficClass};
use pinion_capnp::identity::Identity;
use pinion_capnp::{Client as Connection, ClientError, Refusal, StoreInfo, admin};
use pinion_runtime::{DeadlineTimer, compiled_once, now, spawn};
use pinion_security::{Credentials, Rights};
use pinion_types::StoreId;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

/// How long each round trip of connecting may take, and how many of them there are at most.
pub(super) const STEP_MAX: Duration = Duration::from_secs(1);
const STEPS_MAX: u32 = 8;
/// The pause before the next try, if a store cannot check users.
const LOGIN_PAUSE: Duration = Duration::from_millis(200);

type SlotName = (StoreId, TrafficClass, SocketAddr);
type Connecting = Shared<LocalBoxFuture<'static, Result<Connection, ClientError>>>;

/// The connections. Two stores of the list may have the same address, if one has replaced the
/// other. A connection to one of them must not be taken for a connection to the other.
#[derive(Default)]
pub(crate) struct Pool {
    slots: RefCell<BTreeMap<SlotName, ConnectionSlot>>,
    doubts: Doubts<SlotName>,
    /// The count of [`Home::routes`] when the connections were made.
    routes: Cell<u64>,
}

enum ConnectionSlot {
    Ready(Connection),
    /// All callers wait for the same attempt.
    Connecting(Connecting),
}

/// Opens connections with a client's credentials.
#[derive(Clone, Default)]
pub(super) struct Dialer {
    pub(super) credentials: Credentials,
    /// The client's name and rights, as a store last reported them.
    pub(super) identity: Rc<RefCell<Option<Identity>>>,
    /// Whether stores run the client's transactions and watches.
    pub(super) is_confined: Rc<Cell<bool>>,
    pub(super) timer: DeadlineTimer,
    pub(super) home: Option<Home>,
    pub(super) other_store: OtherStore,
}

impl Dialer {
    pub(super) fn note(&self, identity: Option<&Identity>) {
        self.identity.replace(identity.cloned());
        self.is_confined.set(match identity.map(|identity| &identity.rights) {
            // The cluster may change to TLS while a transaction or a watch is under way.
            None | Some(Rights::Unchecked) => self.credentials.is_of_user(),
            Some(rights) => rights.prefixes().is_some(),
        });
    }
}

/// The store to which a connection must lead.
#[derive(Clone, Copy, Debug)]
pub(super) struct ExpectedStore {
    pub(super) cluster: u64,
    pub(super) store: StoreId,
}

impl Pool {
    /// Lets go of all connections if the routes of the client's home have changed. Calls that are
    /// under way keep theirs.
    pub(super) fn follow_routes(&self, dialer: &Dialer) {
        let Some(routes) = dialer.home.as_ref().and_then(|home| home.routes.as_ref()) else {
            return;
        };
        if self.routes.replace(routes.get()) != routes.get() {
            self.slots.take();
        }
    }

    /// The connection to the store at an address, if one is open.
    pub(super) fn ready(&self, store: StoreId, address: SocketAddr) -> Option<Connection> {
        match self.slots.borrow().get(&(store, Scope::traffic_class(), address))? {
            ConnectionSlot::Ready(connection) if !connection.is_closed() => {
                Some(connection.clone())
            }
            _ => None,
        }
    }

    pub(super) fn has_open_connection(&self) -> bool {
        let is_open =
            |slot: &ConnectionSlot| matches!(slot, ConnectionSlot::Ready(it) if !it.is_closed());
        self.slots.borrow().values().any(is_open)
    }

    /// A connection to the store at an address that can be used now.
    pub(super) async fn get(
        &self,
        address: SocketAddr,
        expected: ExpectedStore,
        dialer: &Dialer,
    ) -> Result<Connection, ClientError> {
        if let Some(connection) = self.ready(expected.store, address) {
            return Ok(connection);
        }
        let key = (expected.store, Scope::traffic_class(), address);
        let connecting = {
            let mut slots = self.slots.borrow_mut();
            match slots.get(&key) {
                Some(ConnectionSlot::Connecting(connecting)) => connecting.clone(),
                _ => {
                    let revival = self.doubts.revival(&key);
                    let attempt = spawn(reconnect(address, expected, revival, dialer.clone()));
                    let connecting = attempt.boxed_local().shared();
                    slots.insert(key, ConnectionSlot::Connecting(connecting.clone()));
                    connecting
                }
            }
        };
        let connected = connecting.await;
        let mut slots = self.slots.borrow_mut();
        // The first caller that wakes up replaces the attempt by its result.
        if let Some(ConnectionSlot::Connecting(there)) = slots.get(&key)
            && there.peek().is_some()
        {
            if connected.is_ok() {
                self.doubts.settle(&key);
            }
            match &connected {
                Ok(connection) => slots.insert(key, ConnectionSlot::Ready(connection.clone())),
                Err(_) => slots.remove(&key),
            };
        }
        connected
    }

    /// Takes over a connection that was made already.
    pub(super) fn put(&self, store: StoreId, address: SocketAddr, connection: Connection) {
        self.slots
            .borrow_mut()
            .insert((store, Scope::traffic_class(), address), ConnectionSlot::Ready(connection));
    }

    /// Lets go of a connection, and returns it.
    pub(super) fn forget(&self, store: StoreId, address: SocketAddr) -> Option<Connection> {
        let key = (store, Scope::traffic_class(), address);
        let mut slots = self.slots.borrow_mut();
        let ConnectionSlot::Ready(connection) = slots.get(&key)? else { return None };
        let connection = connection.clone();
        slots.remove(&key);
        Some(connection)
    }

    /// Sends no further call on a connection that has left one without an answer.
    pub(super) fn doubt(&self, store: StoreId, address: SocketAddr, dialer: &Dialer) {
        // Stores are too few to overload each other with new connections.
        if let Some(connection) = self.forget(store, address).filter(|_| dialer.home.is_none()) {
            self.doubts.note((store, Scope::traffic_class(), address), connection);
        }
    }

    /// See [`Doubts::is_patient`].
    pub(super) fn is_patient(&self) -> bool {
        self.doubts.is_patient()
    }
}

/// Connects, and asks the store for its identity. `store` is the one that is expected, if that is
/// known. Each round trip may take `step_max`.
#[compiled_once(?Send)]
pub(super) async fn dial(
    address: SocketAddr,
    store: Option<StoreId>,
    step_max: Duration,
    dialer: &Dialer,
) -> Result<(Connection, StoreInfo), ClientError> {
    let (begun, timeout) = (now(), step_max.max(STEPS_MAX * STEP_MAX));
    let credentials = dialer.credentials.clone().with_step_max(step_max);
    let connect = async || {
        let connection = match &dialer.home {
            Some(home) if address == OWN_CORE => {
                (home.open)(store.unwrap_or(home.location.0)).await?
            }
            _ => Connection::connect_with(address, &credentials).await?,
        };
        let info = credentials.step(1, connection.ask(&admin::Info)).await??;
        connection.check_is_store(info.store)?;
        connection.accept_store(&info)?;
        dialer.note(connection.identity());
        Ok((connection, info))
    };
    let logins_end = begun + step_max.max(2 * STEP_MAX);
    let connecting = async {
        loop {
            match connect().await {
                // A store that has just started does not know the users yet.
                Err(ClientError::Overloaded(_) | ClientError::RightsChanged)
                    if now() + 2 * LOGIN_PAUSE < logins_end =>
                {
                    pinion_runtime::sleep(LOGIN_PAUSE).await;
                }
                connected => return connected,
            }
        }
    };
    let late = || Err(ClientError::Io(format!("no answer within {timeout:?}")));
    dialer.timer.until(begun + timeout, connecting).await.unwrap_or_else(late)
}

/// Connects, unless a doubted connection answers first.
async fn reconnect(
    address: SocketAddr,
    expected: ExpectedStore,
    revival: Option<Revival>,
    dialer: Dialer,
) -> Result<Connection, ClientError> {
    let new = pin!(connect_to(address, expected, &dialer));
    match revival {
        Some(revival) => revival.or(new, &dialer.timer).await,
        None => new.await,
    }
}

/// Connects to a store, and to no other one that may listen there by now.
async fn connect_to(
    address: SocketAddr,
    expected: ExpectedStore,
    dialer: &Dialer,
) -> Result<Connection, ClientError> {
    let (connection, info) = dial(address, Some(expected.store), STEP_MAX, dialer).await?;
    if info.cluster != expected.cluster {
        dialer.other_store.note(address, info.cluster);
        let (requested, actual) = (expected.cluster, info.cluster);
        return Err(Refusal::ClusterNotMatch { requested, actual }.into());
    }
    if info.store != expected.store {
        return Err(Refusal::StoreNotMatch { requested: expected.store, actual: info.store }.into());
    }
    Ok(connection)
}
