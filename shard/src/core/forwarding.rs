//! A core's means to pass calls on to the leaders of their regions.

use crate::core::Shard;
use crate::core::admission::{Admission, Admitted};
use crate::options::AdmissionLimits;
use futures_util::future::LocalBoxFuture;
use pinion_capnp::{RawAnswer, RawRequest};
use std::cell::OnceCell;
use std::rc::Rc;

/// Does calls without a context wherever their regions are led. The core owns it, so it must not
/// keep the [`Shard`] beyond a call.
pub trait Forwarder {
    /// Does a raw call.
    fn raw(&self, shard: Shard, request: RawRequest) -> LocalBoxFuture<'static, RawAnswer>;
}

/// Lets a core forward calls. Without a forwarder it answers them with `notLeader`. A core keeps
/// its first one.
pub fn install(shard: &Shard, forwarder: Box<dyn Forwarder>) {
    shard.0.forwarding.forwarder.get_or_init(|| forwarder);
}

/// The forwarder, and the calls that it has in progress.
pub(crate) struct Forwarding {
    forwarder: OnceCell<Box<dyn Forwarder>>,
    /// Separate from that of the core's own calls. Otherwise two cores that are full of calls for
    /// each other would refuse them all.
    admission: Rc<Admission>,
    bytes_max: usize,
}

impl Forwarding {
    /// Forwarded calls get half the bytes of the core's own, because each is copied to a message.
    pub(crate) fn new(own: AdmissionLimits) -> Self {
        let bytes_max = own.bytes_max / 2;
        let admission = Admission::new(AdmissionLimits { bytes_max, ..own });
        Self { forwarder: OnceCell::new(), admission, bytes_max }
    }

    pub(crate) fn forwarder(&self) -> Option<&dyn Forwarder> {
        self.forwarder.get().map(Box::as_ref)
    }

    /// Admits a call of `bytes`. One of any size is admitted if it is alone.
    pub(crate) fn admit(&self, bytes: usize) -> Option<Admitted> {
        self.admission.admit(bytes.min(self.bytes_max))
    }

    /// How many calls were forwarded since the core began.
    pub(crate) fn forwarded(&self) -> u64 {
        self.admission.admitted()
    }
}
