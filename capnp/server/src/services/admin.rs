//! The service of the interface `Admin`.

use super::{not_served, service};
use pinion_capnp::Refusal;
use pinion_capnp::admin::{self, JoinRequest, Joined};
use pinion_capnp::identity::{Enroll, Enrolled};
use pinion_types::StoreId;

pinion_capnp::admin_methods!(service, {
    /// What a store answers to an administrator. A service refuses the calls that it does not
    /// implement. Dropping a future never undoes what it began.
    pub trait AdminService by AdminCall in admin {
        /// Does what `join` does, for a caller whose certificate gives it this id.
        fn join_as(
            &self,
            store: StoreId,
            call: JoinRequest,
        ) -> impl Future<Output = Result<Joined, Refusal>> {
            let _ = (store, call);
            std::future::ready(Err(not_served("join")))
        }

        /// Does what `join` or `join_as` does, for a caller that knows these stored formats.
        fn join_knowing(
            &self,
            store: Option<StoreId>,
            call: JoinRequest,
            formats: u64,
        ) -> impl Future<Output = Result<Joined, Refusal>> {
            let _ = formats;
            async move {
                match store {
                    Some(store) => self.join_as(store, call).await,
                    None => self.join(call).await,
                }
            }
        }

        /// Serves `Pinion.enroll`.
        fn enroll(&self, call: Enroll) -> impl Future<Output = Result<Enrolled, Refusal>> {
            let _ = call;
            std::future::ready(Err(not_served("enroll")))
        }
    }
});
