//! Connections that have left a call without an answer.
//!
//! Such a connection may be dead, so the next call makes a new one. But its store may just be
//! overloaded, and the new connections of many clients would then take all its time. So the old one
//! is used again if it answers first. After a repeated doubt, or a new connection that gets no
//! answer either, calls wait for a while for the old one alone, and add no load.

use futures_util::FutureExt as _;
use futures_util::future::{LocalBoxFuture, Shared};
use pinion_capnp::{Client as Connection, admin};
use pinion_runtime::{Instant, now, sleep, spawn};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

/// For how long a doubt is remembered.
const LASTS: Duration = Duration::from_secs(10);
/// For how long calls wait for the old connection alone.
const PATIENCE: Duration = Duration::from_secs(2);

/// The latest doubt for each name of a connection.
pub(super) struct Doubts<Name>(Rc<RefCell<BTreeMap<Name, Doubt>>>);

struct Doubt {
    at: Instant,
    /// `None` once there is a connection again.
    revival: Option<Revival>,
}

/// The hope that an old connection answers.
#[derive(Clone)]
pub(super) struct Revival {
    /// The connection once it has answered, or `None` if it has ended.
    pub(super) answered: Shared<LocalBoxFuture<'static, Option<Connection>>>,
    patient_until: Instant,
}

impl Revival {
    /// Whether no new connection is made while the old one lasts.
    pub(super) fn is_patient(&self) -> bool {
        now() < self.patient_until && !matches!(self.answered.peek(), Some(None))
    }
}

impl<Name> Default for Doubts<Name> {
    fn default() -> Self {
        Self(Rc::default())
    }
}

impl<Name: Ord + 'static> Doubts<Name> {
    pub(super) fn note(&self, name: Name, connection: Connection) {
        let mut doubts = self.0.borrow_mut();
        // The store answers this after it has read the calls that were sent before.
        let probe = async move { connection.ask(&admin::Info).await.is_ok().then_some(connection) };
        let patience = if doubts.contains_key(&name) { PATIENCE } else { Duration::ZERO };
        let revival =
            Revival { answered: probe.boxed_local().shared(), patient_until: now() + patience };
        doubts.insert(name, Doubt { at: now(), revival: Some(revival) });
        let all = Rc::downgrade(&self.0);
        spawn(async move {
            sleep(LASTS).await;
            all.upgrade().inspect(|all| all.borrow_mut().retain(|_, it| it.at.elapsed() < LASTS));
        });
    }

    pub(super) fn revival(&self, name: &Name) -> Option<Revival> {
        self.0.borrow().get(name)?.revival.clone()
    }

    /// Notes the end of an attempt to get a connection, which has `begun` then.
    pub(super) fn note_attempt(&self, name: &Name, begun: Instant, is_connected: bool) {
        let mut doubts = self.0.borrow_mut();
        let Some(Doubt { revival, .. }) = doubts.get_mut(name) else { return };
        revival.take_if(|_| is_connected);
        if let Some(revival) = revival.as_mut().filter(|it| it.patient_until <= begun) {
            revival.patient_until = now() + PATIENCE;
        }
    }

    /// Whether calls wait for any old connection alone.
    pub(super) fn is_patient(&self) -> bool {
        self.0.borrow().values().filter_map(|it| it.revival.as_ref()).any(Revival::is_patient)
    }
}
