//! One caller's read of many keys, with calls for each core, and not for each region.

use super::lists::Core;
use crate::cache::Entry;
use crate::cluster::Cluster;
use crate::retry::Retry;
use futures_util::future::join_all;
use pinion_capnp::txn::{Found, KeysAt};
use pinion_txn::Key;
use pinion_types::Timestamp;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

impl Cluster {
    /// Reads the numbered keys of one caller, with shared calls for each core that has them in
    /// several regions. A key gets `None` if the caller has to ask its region.
    pub(super) async fn get_by_core(
        &self,
        keys: &[(usize, Key)],
        at: Timestamp,
        retry: &Retry,
    ) -> Vec<Option<Found>> {
        let backoff = &self.txn_lists.gets.backoff;
        let mut by_core: BTreeMap<Core, Vec<(usize, Rc<Entry>)>> = BTreeMap::new();
        for (index, (_, key)) in keys.iter().enumerate() {
            if let Some(entry) = self.known.cache.borrow().find(key.stored())
                && let Some(core) = self.leading_core(&entry)
            {
                self.release_cleanup_of(core, key);
                by_core.entry(core).or_default().push((index, entry));
            }
        }
        by_core.retain(|_, gets| {
            gets.iter().any(|(_, entry)| !Rc::ptr_eq(entry, &gets[0].1)) && backoff.may_share()
        });
        let found = RefCell::new(vec![None; keys.len()]);
        let send = async |gets: &[(usize, Rc<Entry>)]| {
            let (entry, retry) = (&gets[0].1, retry.clone());
            let header = self.txn_header(entry, &retry, Duration::ZERO);
            let call = KeysAt(gets.iter().map(|(index, _)| (keys[*index].1.clone(), at)).collect());
            let answers = self.try_txn(entry, &retry, header, call).await;
            let answers = answers.ok().and_then(Result::ok).unwrap_or_default();
            backoff.note_outcome(gets.len(), answers.iter().flatten().count());
            for ((index, _), answer) in gets.iter().zip(answers) {
                found.borrow_mut()[*index] = answer;
            }
        };
        join_all(by_core.values().flat_map(|gets| gets.chunks(KeysAt::COUNT_MAX)).map(send)).await;
        found.into_inner()
    }
}
