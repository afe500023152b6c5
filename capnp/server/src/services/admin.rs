//! The service of the interface `Admin`.

use super::{not_served, service};
use pinion_capnp::Refusal;
use pinion_capnp::admin;
use pinion_capnp::identity::{Enroll, Enrolled};

pinion_capnp::admin_methods!(service, {
    /// A store answers administrators with this. A service refuses the calls that it does not
    /// implement. Dropping a future never undoes what it began.
    pub trait AdminService by AdminCall in admin {
        /// Serves `Pinion.enroll`.
        fn enroll(&self, call: Enroll) -> impl Future<Output = Result<Enrolled, Refusal>> {
            let _ = call;
            std::future::ready(Err(not_served("enroll")))
        }
    }
});
