//! Holds a connection to the rights of its session.
//!
//! Hot path. A peer with the right to all keys costs one comparison for each call, and a user with
//! prefixes one binary search for each key.

use super::methods::Rule;
use super::permits::{self, Permit};
use super::{audit, backups};
use crate::serve::work::{Answered, Guarded, Task};
use crate::services::{AdminCall, TxnCall, WatchCall};
use capnp_rpc::rpc_capnp::exception;
use pinion_capnp::convert::exception::RIGHTS_CHANGED;
use pinion_capnp::convert::sight;
use pinion_capnp::identity::{Enroll, Identity, LimitedIdentity, Login};
use pinion_capnp::interface::{Message, write_answer};
use pinion_capnp::methods::RAW;
use pinion_capnp::prefixes::check_range;
use pinion_capnp::raw::method::RawMethod;
use pinion_capnp::{Operation, rpc};
use pinion_runtime::{Instant, now, sleep};
use pinion_security::audit::Event;
use pinion_security::{Access, Barred, Prefixes, Rights, Session};
use pinion_types::StoreId;
use pinion_types::key::Zone;
use std::rc::Rc;
use std::time::Duration;

/// How long a connection may stay without an identity.
pub(in crate::serve) const LOGIN_MAX: Duration = Duration::from_secs(10);
/// Bytes of a message until then.
pub(in crate::serve) const ANONYMOUS_BYTES_MAX: usize = 32 << 10;
/// Tokens that one connection may try.
const TRIES_MAX: u32 = 3;
/// How long the answer to the first wrong token takes. It doubles with each further one.
const FAILURE_PAUSE: Duration = Duration::from_secs(1);
/// How long a connection that is ending may finish its work.
pub(in crate::serve) const ENDING_MAX: Duration = Duration::from_secs(5);

pub(in crate::serve) struct Guard {
    /// `None` for a server that checks nobody.
    session: Option<Session>,
    rights: Rc<Rights>,
    begun: Instant,
    tries: u32,
    /// No token is looked at before this.
    next_try: Instant,
}

impl Guard {
    pub(super) fn new(session: Option<Session>) -> Self {
        let unchecked = || Rc::new(Rights::Unchecked);
        let rights = session.as_ref().map_or_else(unchecked, |it| it.rights().clone());
        Self { session, rights, begun: now(), tries: 0, next_try: now() }
    }

    /// Brings the rights up to date. Until the result is dropped, errors are written for them.
    #[inline]
    pub(super) fn begin_iteration(&mut self, now: Instant) -> Option<sight::Loan> {
        self.session.as_mut()?.review(now);
        self.take_rights();
        Some(sight::Loan)
    }

    fn take_rights(&mut self) {
        if let Some(session) = &self.session {
            self.rights.clone_from(session.rights());
            sight::lend(&self.rights);
        }
    }

    pub(super) fn session(&self) -> Option<&Session> {
        self.session.as_ref()
    }

    pub(in crate::serve) fn rights(&self) -> Rc<Rights> {
        self.rights.clone()
    }

    /// The text by which the peer owns leases and holds. It is empty if the peer has all keys.
    pub(in crate::serve) fn user(&self) -> String {
        let session = self.session.as_ref().filter(|_| !self.rights.has_all_keys());
        session.map_or_default(|session| session.owner().to_string())
    }

    #[inline]
    pub(in crate::serve) fn is_anonymous(&self) -> bool {
        *self.rights == Rights::Anonymous
    }

    /// Whether the peer has had its time to log in.
    pub(in crate::serve) fn is_overdue(&self, now: Instant) -> bool {
        self.is_anonymous() && self.ending_since().is_none() && now.since(self.begun) >= LOGIN_MAX
    }

    #[inline]
    pub(in crate::serve) fn ending_since(&self) -> Option<Instant> {
        self.session.as_ref()?.ending_since()
    }

    /// Checks a call by its method. An error is its answer.
    pub(in crate::serve) fn admit(&self, question: u32, method: (u64, u16)) -> Result<(), Message> {
        if self.ending_since().is_some() && !Rule::of(method).is_some_and(|it| it.is_continuing) {
            return Err(rpc::exception(question, exception::Type::Overloaded, RIGHTS_CHANGED));
        }
        match *self.rights {
            Rights::Unchecked => Ok(()),
            _ => self.answer(question, permits::method(&self.rights, method)),
        }
    }

    /// Whether a raw get, put or delete would pass all checks. No denial is counted.
    #[inline]
    pub(in crate::serve) fn admits_point(&self, operation: Operation<'_>) -> bool {
        let method = RawMethod::of_operation(operation.kind);
        let access = if method == RawMethod::Get { Access::Read } else { Access::Write };
        let has_rights = || {
            permits::method(&self.rights, (RAW, method.number())).is_ok()
                && self.rights.prefixes().is_none_or(|keys| keys.has_key(access, operation.key))
        };
        self.ending_since().is_none() && (matches!(*self.rights, Rights::Unchecked) || has_rights())
    }

    /// Checks the keys of a call, if the peer has prefixes.
    pub(in crate::serve) fn check_keys(
        &self,
        question: u32,
        check: impl FnOnce(&Prefixes) -> Permit,
    ) -> Result<(), Message> {
        self.answer(question, self.rights.prefixes().map_or(Ok(()), check))
    }

    /// Checks in whose name a link is opened.
    pub(in crate::serve) fn check_link(&self, question: u32, from: StoreId) -> Result<(), Message> {
        let Rights::Store(own) = *self.rights else { return Ok(()) };
        self.answer(question, permits::own_name(own, from))
    }

    /// Checks a call by its parameters, and narrows it to what the peer may see.
    pub(in crate::serve) fn check(&self, question: u32, mut task: Task) -> Result<Task, Message> {
        match (&mut task, &*self.rights) {
            (Task::Batch(call), rights) => {
                // Only a store knows the terms of its peers.
                if !matches!(rights, Rights::Store(_) | Rights::Unchecked) {
                    call.follower_terms.clear();
                }
                let operations = call.operations.operations();
                self.check_keys(question, |keys| permits::operations(keys, operations))?;
            }
            (Task::Link(call), Rights::Store(own)) => {
                self.answer(question, permits::link(*own, call))?;
            }
            (Task::Watch(call), Rights::User { keys, .. }) => {
                let WatchCall::Next(next) = &mut **call else { unreachable!("it was admitted") };
                let (start, end) = (&next.range.start, &next.range.end);
                let permit = if next.is_for_backup {
                    backups::read(keys)
                } else {
                    check_range(keys, Access::Read, start, end)
                };
                self.answer(question, permit)?;
                next.hides_bounds = true;
            }
            (Task::Txn(call), Rights::Admin | Rights::User { .. }) => {
                self.check_keys(question, |_| backups::txn_kv(call))?;
                if let TxnCall::GcBarrier(barrier) = &**call {
                    self.record(Event::Admin, &format!("{barrier:?}"));
                }
            }
            _ => {}
        }
        Ok(task)
    }

    /// The same for a call of `Admin`.
    pub(in crate::serve) fn check_admin(
        &self,
        question: u32,
        call: AdminCall,
    ) -> Result<Task, Message> {
        self.answer(question, permits::admin(&self.rights, &call))?;
        if let Some(change) = audit::change_of(&call) {
            self.record(Event::Admin, &change);
        }
        let rights = || self.rights.clone();
        let guarded = match (call, &*self.rights) {
            (AdminCall::JoinRequest(mut call), Rights::Store(own)) => {
                call.certified_id = Some(*own);
                return Ok(Task::Admin(Box::new(AdminCall::JoinRequest(call))));
            }
            (AdminCall::AskUsage(mut call), Rights::User { .. }) => {
                call.is_of_user = true;
                return Ok(Task::Admin(Box::new(AdminCall::AskUsage(call))));
            }
            (AdminCall::Regions(call), it) if !it.sees_all_regions() => {
                Guarded::Regions(rights(), call)
            }
            (AdminCall::FindRegion(call), it) if !it.sees_all_regions() => {
                self.check_keys(question, |keys| match Zone::Raw.caller_key(&call.stored_key) {
                    Some(key) => permits::located(keys, key),
                    None => Err("make calls that concern the whole cluster".to_owned()),
                })?;
                Guarded::Region(rights(), call)
            }
            (call, _) => return Ok(Task::Admin(Box::new(call))),
        };
        Ok(Task::Guarded(Box::new(guarded)))
    }

    /// The answer to `identity`.
    pub(in crate::serve) fn identify(&self, question: u32) -> Message {
        let name = self.session.as_ref().map_or("anybody", Session::who).to_owned();
        let identity = Identity { name, rights: (*self.rights).clone() };
        let limit = self.session.as_ref().and_then(Session::limit).unwrap_or_default().1;
        write_answer(question, &Ok(LimitedIdentity(identity, limit)))
    }

    /// Tries a token. The error is the answer, if that is due at once.
    pub(in crate::serve) fn log_in(
        &mut self,
        question: u32,
        Login(token): &Login,
    ) -> Result<Task, Message> {
        let pause = self.begin_try(question)?;
        let why = match self.session.as_mut().map(|session| session.log_in(token)) {
            Some(Ok(())) => {
                self.take_rights();
                return Err(self.identify(question));
            }
            Some(Err(why @ Barred::Unconfirmed)) => {
                return Err(rpc::exception(
                    question,
                    exception::Type::Overloaded,
                    &why.to_string(),
                ));
            }
            Some(Err(why)) => why.to_string(),
            None => "this server has no users".to_owned(),
        };
        Ok(Task::ServerTxn(Box::pin(async move {
            sleep(pause).await;
            Answered::Message(rpc::denied(question, &why))
        })))
    }

    /// Lets a new store try its join token.
    pub(in crate::serve) fn enroll(
        &mut self,
        question: u32,
        call: Enroll,
    ) -> Result<Task, Message> {
        if !self.is_anonymous() {
            self.answer(question, Err("spend a join token".to_owned()))?;
        }
        self.begin_try(question).map(|pause| Task::Guarded(Box::new(Guarded::Enroll(call, pause))))
    }

    /// Counts a token that is tried. Returns how long its refusal takes.
    fn begin_try(&mut self, question: u32) -> Result<Duration, Message> {
        if self.tries >= TRIES_MAX || now() < self.next_try {
            self.answer(question, Err("try another token now".to_owned()))?;
        }
        let pause = FAILURE_PAUSE * (1 << self.tries);
        (self.tries, self.next_try) = (self.tries + 1, now() + pause);
        Ok(pause)
    }

    fn answer(&self, question: u32, permit: Permit) -> Result<(), Message> {
        permit.map_err(|what| {
            self.record(Event::Refused, &what);
            let who = self.session.as_ref().map_or("this client", Session::who);
            rpc::denied(question, &format!("{who} may not {what}"))
        })
    }

    fn record(&self, event: Event, detail: &str) {
        if let Some(session) = &self.session {
            session.record(event, detail);
        }
    }
}
