//! The gateway's state for a connection whose calls it forwards, and the traffic classes of those
//! calls.
//!
//! The core has a connection to each leader for each [`TrafficClass`], so a small message never
//! waits behind large ones. The leader sees the classes as connections, and lets the light one go
//! first.

use crate::frontend::gateway::budget::ConnectionBudget;
use pinion_capnp::client::scope::TrafficClass;
use pinion_capnp_server::{CallContext, Weight};
use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};

/// Bytes of the keys and values of a small message.
pub(crate) const SMALL_BYTES_MAX: usize = 16 << 10;

/// Reads whose answers are likely to have similar sizes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReadKind {
    Key,
    Keys,
    Scan,
    Watch,
}

impl ReadKind {
    pub(crate) fn of_keys(count: usize) -> Self {
        if count > 1 { Self::Keys } else { Self::Key }
    }
}

/// A connection whose calls are forwarded.
#[derive(Default)]
pub(crate) struct Origin {
    pub(crate) budget: Rc<ConnectionBudget>,
    /// Bytes of the last answer of each kind.
    answer_bytes: [Cell<usize>; 4],
    lone_write: RefCell<LoneWrite>,
}

/// The last write that was sent in a class of small messages.
#[derive(Default)]
struct LoneWrite {
    key: Vec<u8>,
    traffic_class: TrafficClass,
    in_flight: Weak<()>,
}

/// The traffic class of a raw write. It must live until the leader has answered.
pub(crate) struct WriteClass {
    pub(crate) traffic_class: TrafficClass,
    pub(crate) in_flight: Option<Rc<()>>,
}

impl Origin {
    pub(crate) fn of(call_context: &CallContext) -> Rc<Self> {
        call_context.forwarder_state(Self::default)
    }

    pub(crate) fn last_answer_bytes(&self, kind: ReadKind) -> usize {
        self.answer_bytes[kind as usize].get()
    }

    pub(crate) fn note_answer(&self, kind: ReadKind, bytes: usize) {
        self.answer_bytes[kind as usize].set(bytes);
    }

    /// Finds the traffic class of a raw write. `small_key` is its key, if it has one key and is
    /// small.
    ///
    /// Writes of one key keep their order only within a class. So all writes take
    /// [`TrafficClass::Writes`], but for a small one whose connection has no other call in flight.
    /// Later writes of its key follow it.
    #[inline]
    pub(crate) fn write_class(
        &self,
        call_context: &CallContext,
        small_key: Option<&[u8]>,
        writes_key: impl FnOnce(&[u8]) -> bool,
    ) -> WriteClass {
        let mut lone = self.lone_write.borrow_mut();
        if lone.in_flight.strong_count() > 0 && writes_key(&lone.key) {
            return WriteClass {
                traffic_class: lone.traffic_class,
                in_flight: lone.in_flight.upgrade(),
            };
        }
        let presence = call_context.presence();
        let Some(key) = small_key.filter(|_| presence.has_lone_call()) else {
            return WriteClass { traffic_class: TrafficClass::Writes, in_flight: None };
        };
        let in_flight = Rc::new(());
        key.clone_into(&mut lone.key);
        lone.traffic_class = if presence.weight() == Weight::Light {
            TrafficClass::Light
        } else {
            TrafficClass::Shared
        };
        lone.in_flight = Rc::downgrade(&in_flight);
        WriteClass { traffic_class: lone.traffic_class, in_flight: Some(in_flight) }
    }
}

/// The traffic class of a read of `request_bytes` that expects a small answer.
#[inline]
pub(crate) fn read_class(call_context: &CallContext, request_bytes: usize) -> TrafficClass {
    match call_context.presence().weight() {
        _ if request_bytes > SMALL_BYTES_MAX => TrafficClass::Bulk,
        Weight::Light => TrafficClass::Light,
        Weight::Bulky => TrafficClass::Bulk,
        _ => TrafficClass::Shared,
    }
}

/// The traffic class of the calls with which a transaction writes `bytes`. They need no order.
pub(crate) fn commit_class(call_context: Option<&CallContext>, bytes: usize) -> TrafficClass {
    match call_context.map(|it| it.presence().weight()) {
        _ if bytes > SMALL_BYTES_MAX => TrafficClass::Writes,
        Some(Weight::Light) => TrafficClass::Light,
        _ => TrafficClass::Shared,
    }
}
