//! One caller's read of many keys, with calls for each core, and not for each region.

use crate::call::{Departure, Destination, Kind, Retry};
use crate::routing::Entry;
use crate::txn::TxnClient;
use futures_util::future::join_all;
use pinion_capnp::txn::{Found, KeysAt};
use pinion_txn::Key;
use pinion_types::Timestamp;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

impl TxnClient {
    /// Reads the keys of one caller, with shared calls for each core that has them in
    /// several regions. A key gets `None` if the caller has to ask its region.
    pub(super) async fn get_by_core(
        &self,
        keys: &[Key],
        at: Timestamp,
        retry: &Retry,
    ) -> Vec<Option<Found>> {
        let mut by_core: BTreeMap<Destination, Vec<(usize, Rc<Entry>)>> = BTreeMap::new();
        for (index, key) in keys.iter().enumerate() {
            let Some((core, entry)) = self.router().known_core(key.stored()) else { continue };
            self.release_cleanup_of(core, key);
            by_core.entry(Destination::new(core, Kind::Reads)).or_default().push((index, entry));
        }
        by_core.retain(|to, gets| {
            gets.iter().any(|(_, entry)| !Rc::ptr_eq(entry, &gets[0].1))
                && self.calls.batcher().may_batch(*to)
        });
        let found = RefCell::new(vec![None; keys.len()]);
        let send = async |to, gets: &[(usize, Rc<Entry>)]| {
            let parts = gets.iter().map(|(_, entry)| (entry, retry.deadline));
            let call = gets.iter().map(|(index, _)| (keys[*index].clone(), at)).collect();
            let departure = Departure::new(to).with(parts);
            let (mut replies, mut judge) = self.try_gets(departure, call, |_, _| None).await;
            for (index, entry) in gets {
                found.borrow_mut()[*index] = judge.verdict(entry, replies.next()).ok();
            }
        };
        let calls = by_core
            .iter()
            .flat_map(|(to, gets)| gets.chunks(KeysAt::COUNT_MAX).map(|it| send(*to, it)));
        join_all(calls).await;
        found.into_inner()
    }
}
