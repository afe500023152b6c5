//! Stores that have joined since this one last read the list of stores.
//!
//! The list comes from the system region's leader, which may be out of reach. A region must elect a
//! leader all the same. So a store counts as listed as soon as a region here has it as a member:
//! only a store on the list becomes one.

use crate::core::Core;
use pinion_capnp::LinkHello;
use pinion_types::StoreId;

/// Lists the sender of a hello if it is a member of a region on this core, and returns whether it
/// is. If not, the other cores look among their regions, in time for its next hello.
pub(crate) fn admit(core: &Core, hello: &LinkHello) -> bool {
    if admit_here(core, hello.from, &hello.addresses) {
        return true;
    }
    let (store, addresses) = (hello.from, hello.addresses.clone());
    core.tell_others(move |core: &Core| {
        admit_here(core, store, &addresses);
    });
    false
}

fn admit_here(core: &Core, store: StoreId, addresses: &[String]) -> bool {
    let is_member = store != core.store()
        && core.peers().iter().any(|peer| peer.region().peer_on(store).is_some());
    if is_member {
        core.transport().hear_store(store, addresses);
    }
    is_member
}
