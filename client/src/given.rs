//! The addresses that a client was given. It asks them for the stores when none of those that it
//! knows answers, because all may have moved.

use crate::cluster::{ASK_MAX, Cluster};
use crate::pool;
use pinion_capnp::admin;
use pinion_runtime::cold::join_all;
use pinion_runtime::{compiled_once, net, now};
use pinion_types::small_map::SmallSet;
use std::net::SocketAddr;

impl Cluster {
    /// Notes the names that the given addresses had, so that they are looked up again.
    #[doc(hidden)]
    pub fn note_given_names(&self, names: &[String]) {
        self.known.given_names.replace(names.to_vec());
    }

    #[compiled_once(?Send)]
    pub(crate) async fn learn_stores_from_given(&self) {
        let names = self.known.given_names.borrow().clone();
        let look_up = |name| self.known.timer.until(now() + ASK_MAX, net::resolve(name));
        let found = join_all(names.iter().map(String::as_str).map(look_up)).await;
        let mut addresses: SmallSet<SocketAddr> = self.known.given.iter().copied().collect();
        addresses.extend(found.into_iter().flatten().flatten().flatten());
        join_all(addresses.into_iter().map(|address| self.learn_stores_at(address))).await;
    }

    async fn learn_stores_at(&self, address: SocketAddr) -> Option<()> {
        let ask = async {
            let connecting = pool::connect(address, None, pool::STEP_MAX, &self.known.dialer);
            let (connection, info) = connecting.await.ok()?;
            if info.cluster != self.id() {
                self.known.dialer.other_store.note(address, info.cluster);
                return None;
            }
            Some((info, connection.ask(&admin::Stores).await.ok()?))
        };
        let (info, records) = self.known.timer.until(now() + ASK_MAX, ask).await??;
        let mut stores = self.known.stores.borrow_mut();
        stores.note_itself(&info, address);
        for record in records {
            stores.note(record);
        }
        Some(())
    }
}
