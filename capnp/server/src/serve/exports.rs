//! The capabilities that a connection's peer holds.
//!
//! Seven have the same numbers on every connection. Each can be called once it was handed out, and
//! then lives as long as the connection. A bulk load or a transaction lives while the peer
//! holds a reference to it, or has not finished the call that made it.

use super::work::Loader;
use crate::server_txn::{Host, Transaction};
use capnp::capability::FromClientHook;
use capnp::message::{Builder, HeapAllocator};
use capnp::private::layout::CapTable;
use capnp::traits::ImbueMut;
use capnp_rpc::rpc_capnp::promised_answer;
use pinion_capnp::generated::pinion_capnp::pinion;
use pinion_capnp::generated::{raw_capnp, txn_capnp};
use pinion_capnp::rpc;
use pinion_capnp::txn::server_txn::TRANSACTIONS_MAX;
use pinion_types::map::HashMap;
use std::rc::Rc;

const PINION: u32 = 0;
const RAW: u32 = 1;
const ADMIN: u32 = 2;
const LINK: u32 = 3;
const TXN: u32 = 4;
const HOST: u32 = 5;
const WATCH: u32 = 6;
const FIRST_OPENED: u32 = 16;
/// Words of an answer with a capability.
const GRANT_WORDS: usize = 32;
/// Capabilities handed out and not finished, and bulk loads open, at most.
pub(super) const CAPABILITIES_MAX: usize = 256;

/// What a call is addressed to.
#[derive(Clone)]
pub(super) enum Target {
    Pinion,
    Raw,
    Admin,
    Link,
    Txn,
    Host(Rc<dyn Host>),
    Watch,
    Loader(Rc<Loader>),
    Transaction(Rc<dyn Transaction>),
}

/// What a call answers when it answers with a capability.
#[derive(Clone, Copy)]
pub(super) enum Grant {
    /// The bootstrap object itself.
    Pinion,
    Raw,
    Admin,
    /// With the formats that the store has recorded.
    Link(u64),
    Txn,
    Host,
    Watch,
    /// The bulk load of this export.
    Loader(u32),
    /// The transaction of this export.
    Transaction(u32),
}

impl Grant {
    fn export(self) -> u32 {
        match self {
            Self::Pinion => PINION,
            Self::Raw => RAW,
            Self::Admin => ADMIN,
            Self::Link(_) => LINK,
            Self::Txn => TXN,
            Self::Host => HOST,
            Self::Watch => WATCH,
            Self::Loader(export) | Self::Transaction(export) => export,
        }
    }
}

struct Opened {
    target: Target,
    /// References that the peer holds.
    references: u32,
    /// The call that made it, while the peer may still address it by that.
    question: Option<u32>,
}

/// The capabilities that the peer holds, and the calls by which it may address them.
pub(super) struct Exports {
    answers: HashMap<u32, Grant>,
    opened: HashMap<u32, Opened>,
    /// How many of `opened` are transactions, and how many of `answers`. They have their own bound.
    transactions: usize,
    begins: usize,
    /// Serves the interface `Txn`.
    pub(super) host: Option<Rc<dyn Host>>,
    next: u32,
    /// Which of the seven were handed out, one bit each.
    handed: u8,
}

impl Exports {
    pub(super) fn new() -> Self {
        Self {
            answers: HashMap::default(),
            opened: HashMap::default(),
            transactions: 0,
            begins: 0,
            host: None,
            next: FIRST_OPENED,
            handed: 0,
        }
    }

    /// Whether no further capability may be handed out until the peer finishes with one.
    pub(super) fn is_full(&self) -> bool {
        self.answers.len() - self.begins >= CAPABILITIES_MAX
            || self.opened.len() - self.transactions >= CAPABILITIES_MAX
    }

    /// Remembers that the call `question` answers with this capability.
    pub(super) fn grant(&mut self, question: u32, grant: Grant) {
        self.answers.insert(question, grant);
        self.handed |= 1_u8.checked_shl(grant.export()).unwrap_or(0);
    }

    fn is_handed(&self, export: u32) -> bool {
        self.handed & 1 << export != 0
    }

    /// Whether a bulk load or a transaction is open.
    pub(super) fn has_opened(&self) -> bool {
        !self.opened.is_empty()
    }

    /// Whether the peer is another store of the cluster.
    pub(super) fn has_link(&self) -> bool {
        self.is_handed(LINK)
    }

    /// Opens a bulk load for the call `question`.
    pub(super) fn open(&mut self, question: u32, loader: Loader) -> Grant {
        let grant = Grant::Loader(self.export(question, Target::Loader(Rc::new(loader))));
        self.grant(question, grant);
        grant
    }

    /// Hands out a transaction with the call `question`.
    pub(super) fn open_transaction(&mut self, question: u32, it: Rc<dyn Transaction>) -> Grant {
        let grant = Grant::Transaction(self.export(question, Target::Transaction(it)));
        self.transactions += 1;
        self.begins += 1;
        self.grant(question, grant);
        grant
    }

    /// Whether the peer may begin a transaction. Some libraries release no capability, so this
    /// forgets all but the last [`TRANSACTIONS_MAX`] of those that have ended.
    pub(super) fn free_transaction_slot(&mut self) -> bool {
        if self.transactions < TRANSACTIONS_MAX {
            return true;
        }
        let ended = self.opened.iter().filter_map(|(export, open)| match &open.target {
            Target::Transaction(transaction) => Some((transaction.ended_as()?, *export)),
            _ => None,
        });
        let mut ended: Vec<(u64, u32)> = ended.collect();
        let open = self.transactions - ended.len();
        if let Some(surplus) = ended.len().checked_sub(TRANSACTIONS_MAX) {
            for (_, export) in &*ended.select_nth_unstable(surplus).0 {
                self.forget(*export);
            }
        }
        open < TRANSACTIONS_MAX
    }

    /// Acts as if the peer had given up a capability.
    fn forget(&mut self, export: u32) {
        if let Some(question) = self.opened.get(&export).and_then(|open| open.question) {
            self.finish(question, false);
        }
        self.release(export, u32::MAX);
    }

    fn export(&mut self, question: u32, target: Target) -> u32 {
        loop {
            let export = self.next;
            self.next = self.next.wrapping_add(1).max(FIRST_OPENED);
            // The numbers wrap around, and the peer may keep one for ever.
            if self.imported(export).is_none() {
                self.opened
                    .insert(export, Opened { target, references: 1, question: Some(question) });
                return export;
            }
        }
    }

    /// Whether the call `question` was answered with a capability and is not finished.
    #[inline]
    pub(super) fn has_answer(&self, question: u32) -> bool {
        self.answers.contains_key(&question)
    }

    /// What an export is.
    #[inline]
    pub(super) fn imported(&self, export: u32) -> Option<Target> {
        match export {
            PINION..=WATCH if !self.is_handed(export) => None,
            PINION => Some(Target::Pinion),
            RAW => Some(Target::Raw),
            ADMIN => Some(Target::Admin),
            LINK => Some(Target::Link),
            TXN => Some(Target::Txn),
            WATCH => Some(Target::Watch),
            HOST => self.host.clone().map(Target::Host),
            _ => self.opened.get(&export).map(|open| open.target.clone()),
        }
    }

    /// What a path into a call's answer leads to.
    pub(super) fn promised(
        &self,
        answer: promised_answer::Reader<'_>,
    ) -> capnp::Result<Option<Target>> {
        let Some(&grant) = self.answers.get(&answer.get_question_id()) else { return Ok(None) };
        let mut fields = 0;
        for step in answer.get_transform()? {
            match step.which()? {
                promised_answer::op::Noop(()) => {}
                promised_answer::op::GetPointerField(0) => fields += 1,
                promised_answer::op::GetPointerField(_) => return Ok(None),
            }
        }
        Ok(match (grant, fields) {
            (Grant::Pinion, 0) => Some(Target::Pinion),
            (Grant::Raw, 1) => Some(Target::Raw),
            (Grant::Admin, 1) => Some(Target::Admin),
            (Grant::Link(_), 1) => Some(Target::Link),
            (Grant::Txn, 1) => Some(Target::Txn),
            (Grant::Watch, 1) => Some(Target::Watch),
            (Grant::Host, 1) => self.imported(HOST),
            (Grant::Loader(export) | Grant::Transaction(export), 1) => self.imported(export),
            _ => None,
        })
    }

    /// The peer finished a call.
    pub(super) fn finish(&mut self, question: u32, release: bool) {
        let grant = self.answers.remove(&question);
        self.begins -= usize::from(matches!(grant, Some(Grant::Transaction(_))));
        if let Some(Grant::Loader(export) | Grant::Transaction(export)) = grant
            && let Some(open) = self.opened.get_mut(&export)
        {
            open.question = None;
            open.references = open.references.saturating_sub(u32::from(release));
            self.close_unused(export);
        }
    }

    /// The peer gave up `count` references.
    pub(super) fn release(&mut self, export: u32, count: u32) {
        if let Some(open) = self.opened.get_mut(&export) {
            open.references = open.references.saturating_sub(count);
            self.close_unused(export);
        }
    }

    fn close_unused(&mut self, export: u32) {
        if self
            .opened
            .get(&export)
            .is_some_and(|open| open.references == 0 && open.question.is_none())
        {
            let closed = self.opened.remove(&export).map(|open| open.target);
            self.transactions -= usize::from(matches!(closed, Some(Target::Transaction(_))));
        }
    }
}

/// Answers the call `question` with a capability.
pub(super) fn grant_message(question: u32, grant: Grant) -> Builder<HeapAllocator> {
    let mut table = CapTable::new();
    let mut builder = rpc::message(GRANT_WORDS);
    let mut payload = rpc::begin_return(&mut builder, question).init_results();
    payload.reborrow().init_cap_table(1).get(0).set_sender_hosted(grant.export());
    let mut content = payload.get_content();
    content.imbue_mut(&mut table);
    match grant {
        Grant::Pinion => {
            let client: pinion::Client = placeholder();
            content.set_as_capability(client.client.hook);
        }
        Grant::Raw => content.init_as::<pinion::raw_results::Builder<'_>>().set_raw(placeholder()),
        Grant::Admin => {
            content.init_as::<pinion::admin_results::Builder<'_>>().set_admin(placeholder());
        }
        Grant::Link(formats) => {
            let mut answer = content.init_as::<pinion::link_answer::Builder<'_>>();
            answer.set_formats(formats);
            answer.init_link().set_as_capability(placeholder::<capnp::capability::Client>().hook);
        }
        Grant::Txn => {
            content.init_as::<pinion::txn_kv_results::Builder<'_>>().set_txn_kv(placeholder());
        }
        Grant::Host => content.init_as::<pinion::txn_results::Builder<'_>>().set_txn(placeholder()),
        Grant::Watch => {
            content.init_as::<pinion::watch_results::Builder<'_>>().set_watch(placeholder());
        }
        Grant::Transaction(_) => content
            .init_as::<txn_capnp::txn::begin_results::Builder<'_>>()
            .set_transaction(placeholder()),
        Grant::Loader(_) => content
            .init_as::<raw_capnp::raw::bulk_load_results::Builder<'_>>()
            .set_loader(placeholder()),
    }
    assert_eq!(table.len(), 1, "one capability stands in the message, at index 0");
    builder
}

/// Stands in a message for a capability, so that the library writes its pointer. It is never
/// called, so it needs no dispatcher of its interface.
fn placeholder<C: FromClientHook>() -> C {
    capnp_rpc::new_broken_cap(capnp::Error::failed(String::new())).cast_to()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_capability_is_there_until_it_is_handed_out() {
        let mut exports = Exports::new();
        assert!((0..FIRST_OPENED).all(|export| exports.imported(export).is_none()));
        exports.grant(0, Grant::Link(0));
        assert!(matches!(exports.imported(LINK), Some(Target::Link)));
        assert!(exports.has_link() && exports.imported(ADMIN).is_none());
    }
}
