//! Connections that have left a call without an answer.
//!
//! Such a connection may be dead, so the next call makes a new one. But its store may just be
//! overloaded, and the new connections of many clients would then take all its time. So the old one
//! is used again if it answers first. After a repeated doubt, or a new connection that gets no
//! answer either, calls wait for a while for the old one alone, and add no load.

use super::pool::STEP_MAX;
use futures_util::FutureExt as _;
use futures_util::future::{Either, LocalBoxFuture, Shared, select};
use pinion_capnp::{Client as Connection, ClientError, admin};
use pinion_runtime::{DeadlineTimer, Instant, now, sleep, spawn};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::pin::Pin;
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

/// A probe of a doubted connection.
#[derive(Clone)]
pub(super) struct Revival {
    /// The connection once it has answered, or `None` if it has ended.
    answered: Shared<LocalBoxFuture<'static, Option<Connection>>>,
    patient_until: Rc<Cell<Instant>>,
}

impl Revival {
    /// The old connection if that answers first, or else the `new` one.
    pub(super) async fn or(
        self,
        mut new: Pin<&mut impl Future<Output = Result<Connection, ClientError>>>,
        timer: &DeadlineTimer,
    ) -> Result<Connection, ClientError> {
        if self.is_patient() {
            // Callers go on to other stores as soon as they would after a new connection's step.
            let end = self.patient_until.get().min(now() + STEP_MAX);
            if timer.until(end, self.answered.clone()).await.is_none() && self.is_patient() {
                return Err(ClientError::Io(format!("no answer within {STEP_MAX:?}")));
            }
        }
        match select(self.answered, new.as_mut()).await {
            Either::Left((Some(old), _)) if !old.is_closed() => return Ok(old),
            Either::Left(_) => {}
            Either::Right((connected, _)) => {
                self.patient_until.set(now() + PATIENCE);
                return connected;
            }
        }
        new.await
    }

    /// Whether no new connection is made while the old one lasts.
    fn is_patient(&self) -> bool {
        now() < self.patient_until.get() && self.answered.peek().is_none()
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
        let patient_until = Rc::new(Cell::new(now() + patience));
        let revival = Revival { answered: probe.boxed_local().shared(), patient_until };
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

    /// Notes that there is a connection of this name again.
    pub(super) fn settle(&self, name: &Name) {
        if let Some(doubt) = self.0.borrow_mut().get_mut(name) {
            doubt.revival = None;
        }
    }

    /// Whether calls wait for any old connection alone.
    pub(super) fn is_patient(&self) -> bool {
        self.0.borrow().values().filter_map(|it| it.revival.as_ref()).any(Revival::is_patient)
    }
}
