//! The *seeds*: the addresses that a client was given, and the lookups of their names. The client
//! asks these addresses for the stores when none of those that it knows answers, because all may
//! have moved.
//!
//! A name has one lookup under way at most. The client waits for it only briefly, and keeps a late
//! answer for its next attempt.

use super::Router;
use super::pool::{STEP_MAX, dial};
use super::stores::ASK_MAX;
use crate::Error;
use futures_util::FutureExt as _;
use futures_util::future::{LocalBoxFuture, Shared, select_all};
use pinion_capnp::admin;
use pinion_runtime::cold::join_all;
use pinion_runtime::time::timeout;
use pinion_runtime::{compiled_once, net, now, sleep, spawn};
use pinion_types::small_map::SmallSet;
use std::cell::RefCell;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

/// How long a slow name may delay the use of the addresses that are known.
pub(super) const LOOKUP_WAIT_MAX: Duration = Duration::from_millis(250);
/// Retry delay while the process has too many lookups under way.
const LOOKUP_PAUSE: Duration = Duration::from_millis(5);

type Lookup = Shared<LocalBoxFuture<'static, ()>>;

/// Clones share what is found.
#[derive(Clone, Default)]
pub(crate) struct Seeds(Vec<Rc<Name>>);

/// `HOST:PORT`, where the host may also be an IP address.
#[derive(Default)]
struct Name {
    text: String,
    /// The latest answer. It stays after a failed lookup.
    addresses: RefCell<Vec<SocketAddr>>,
    error: RefCell<Option<String>>,
    lookup: RefCell<Option<Lookup>>,
}

impl Seeds {
    pub(crate) fn new(names: impl IntoIterator<Item: ToString>) -> Self {
        let name = |text: String| {
            let addresses = RefCell::new(text.parse().into_iter().collect());
            Rc::new(Name { text, addresses, ..Name::default() })
        };
        Self(names.into_iter().map(|text| name(text.to_string())).collect())
    }

    /// The addresses that are known, in the order of their names.
    pub(crate) fn addresses(&self) -> Vec<SocketAddr> {
        self.0.iter().flat_map(|name| name.addresses.borrow().clone()).collect()
    }

    /// An error for each name that has no address yet.
    pub(crate) fn errors(&self) -> impl Iterator<Item = Error> {
        self.0.iter().filter(|name| name.addresses.borrow().is_empty()).map(|name| {
            let reason = name.error.borrow().clone();
            let reason = reason.unwrap_or_else(|| "no answer from the resolver".to_owned());
            Error::Resolve { name: name.text.clone(), reason }
        })
    }

    /// Looks all names up side by side, and waits for so long at most. The lookups go on.
    pub(crate) async fn refresh(&self, wait_max: Duration) {
        for name in self.0.iter().filter(|name| name.text.parse::<SocketAddr>().is_err()) {
            let begin = || spawn(name.clone().look_up()).boxed_local().shared();
            name.lookup.borrow_mut().get_or_insert_with(begin);
        }
        if self.is_looking_up() {
            timeout(wait_max, join_all(self.lookups())).await;
        }
    }

    pub(super) fn is_looking_up(&self) -> bool {
        self.0.iter().any(|name| name.lookup.borrow().is_some())
    }

    /// Waits until one of the lookups that are under way has ended.
    pub(super) async fn next_answer(&self) {
        let lookups = self.lookups();
        if !lookups.is_empty() {
            select_all(lookups).await;
        }
    }

    fn lookups(&self) -> Vec<Lookup> {
        self.0.iter().filter_map(|name| name.lookup.borrow().clone()).collect()
    }
}

impl Name {
    async fn look_up(self: Rc<Self>) {
        let found = loop {
            match net::resolve(&self.text).await {
                Err(error) if error.kind() == ErrorKind::WouldBlock => sleep(LOOKUP_PAUSE).await,
                found => break found,
            }
        };
        self.error.replace(found.as_ref().err().map(ToString::to_string));
        if let Ok(addresses) = found {
            self.addresses.replace(addresses);
        }
        self.lookup.take();
    }
}

impl Router {
    #[compiled_once(?Send)]
    pub(super) async fn learn_stores_from_seeds(&self) {
        self.inner.seeds.refresh(LOOKUP_WAIT_MAX).await;
        let addresses: SmallSet<SocketAddr> = self.inner.seeds.addresses().into_iter().collect();
        join_all(addresses.into_iter().map(|address| self.learn_stores_at(address))).await;
    }

    async fn learn_stores_at(&self, address: SocketAddr) -> Option<()> {
        let ask = async {
            let connecting = dial(address, None, STEP_MAX, &self.inner.dialer);
            let (connection, info) = connecting.await.ok()?;
            if info.cluster != self.id() {
                self.inner.dialer.other_store.note(address, info.cluster);
                return None;
            }
            Some((info, connection.ask(&admin::Stores).await.ok()?))
        };
        let (info, records) = self.timer().until(now() + ASK_MAX, ask).await??;
        let mut stores = self.inner.stores.borrow_mut();
        stores.note_itself(&info, address);
        for record in records {
            stores.note(record);
        }
        Some(())
    }

    /// Notes which stores listen at the addresses that this client was given. The list of stores
    /// has no address of one that is leaving.
    #[compiled_once(?Send)]
    pub(crate) async fn find_seeds(&self) {
        let asked = self.inner.seeds.addresses().into_iter().map(async |address| {
            let found = dial(address, None, STEP_MAX, &self.inner.dialer).await;
            if let Ok((_, info)) = found
                && info.cluster == self.id()
            {
                self.inner.stores.borrow_mut().note_itself(&info, address);
            }
        });
        join_all(asked).await;
    }
}
