//! One try as its caller has it: a draft for as long as that takes its steps, and then the handle
//! of a task.

#![expect(clippy::disallowed_types, reason = "none of these threads is a store's core")]

use super::NextTry;
use super::buffer::Buffer;
use super::owner::{self, Owner, Terms};
use super::steps::Step;
use crate::handle::Client;
use crate::txn::DeferredStart;
use crate::{Draft, Error, Read, Timestamp, Transaction, TxnOptions, notices};
use futures_channel::oneshot;
use pinion_txn::{Change, Key, Mutation};
use std::sync::{Mutex, OnceLock, PoisonError};

/// Any thread may use or drop it.
pub(super) struct Try {
    start: Start,
    /// `None` once it has an owner.
    draft: Mutex<Option<(Terms, Draft)>>,
    owner: OnceLock<Owner>,
}

enum Start {
    Known(Timestamp),
    Deferred(DeferredStart),
}

impl Try {
    /// Begins the first try. If it `repeats`, all tries share the timeout.
    pub(super) async fn begin(client: &Client, options: TxnOptions, repeats: bool) -> NextTry {
        let (caller, next) = oneshot::channel();
        drop(client.steps.send(Step::Begin(
            Terms { client: client.clone(), cluster: client.id, repeats },
            client.within_timeout(options),
            caller,
        )));
        next.await.unwrap_or(NextTry::Done(Err(Error::Ended)))
    }

    pub(super) fn of_draft(terms: Terms, draft: Draft) -> Self {
        let start = Start::Known(draft.start_ts());
        Self { start, draft: Mutex::new(Some((terms, draft))), owner: OnceLock::new() }
    }

    pub(super) fn of_owner(transaction: &Transaction, owner: Owner) -> Self {
        let start = match transaction.deferred_start() {
            Some(deferred) => Start::Deferred(deferred.clone()),
            None => Start::Known(transaction.start_ts()),
        };
        Self { start, draft: Mutex::new(None), owner: OnceLock::from(owner) }
    }

    pub(super) fn start_ts(&self) -> Timestamp {
        match &self.start {
            Start::Known(start_ts) => *start_ts,
            Start::Deferred(deferred) => deferred.show(),
        }
    }

    /// See [`DeferredStart::check`].
    pub(super) fn check_shown_start(&self) -> Result<(), Error> {
        match &self.start {
            Start::Known(_) => Ok(()),
            Start::Deferred(deferred) => deferred.check(),
        }
    }

    /// The handle of its task. A draft gets one now.
    pub(super) fn owner(&self) -> &Owner {
        self.owner.get_or_init(|| {
            let taken = self.draft.lock().unwrap_or_else(PoisonError::into_inner).take();
            let (terms, mut draft) = taken.expect("a try without an owner is a draft");
            let (owner, requests) = Owner::new(Buffer::with(draft.take_writes()));
            // After a failure the owner's requests fail too.
            drop(terms.client.steps.clone().send(Step::HandOver(terms, draft, requests)));
            owner
        })
    }

    /// Reads keys. `None` unless it is a draft that takes them.
    pub(super) async fn read_as_draft(
        &self,
        keys: &[impl AsRef<[u8]>],
    ) -> Option<Result<Read, Error>> {
        let answered = self.with_draft(|terms, draft| {
            let read = draft.read(keys.iter().map(|key| Key::new(key.as_ref())))?;
            let (caller, answered) = oneshot::channel();
            drop(terms.client.steps.send(Step::Read(terms.cluster, read, caller)));
            Some(answered)
        })??;
        let read = answered.await.unwrap_or(Err(Error::Ended));
        if read.is_ok() {
            self.with_draft(|_, draft| draft.note_answer());
        }
        Some(read)
    }

    /// Makes a change whose value has so many bytes, as a draft if that takes it.
    pub(super) fn write(
        &self,
        key: &[u8],
        bytes: usize,
        change: impl Fn() -> Change,
    ) -> Result<(), Error> {
        let written = self.with_draft(|_, draft| {
            let is_small = !key.is_empty() && draft.has_capacity(1, key.len() + bytes);
            let mutation = is_small.then(|| Mutation::new(Key::new(key), change()))?;
            draft.takes(std::slice::from_ref(&mutation)).then(|| draft.write(mutation))
        });
        written.flatten().map_or_else(|| self.owner().buffer.write(key, change()), Ok)
    }

    pub(super) fn set_serializable(&self, is_serializable: bool) {
        if self.with_draft(|_, draft| draft.set_serializable(is_serializable)).is_none() {
            self.owner().buffer.set(move |it| it.set_serializable(is_serializable));
        }
    }

    /// Commits the try, or fails it.
    pub(super) async fn end(mut self, result: Result<(), Error>) -> NextTry {
        let draft = self.draft.get_mut().unwrap_or_else(PoisonError::into_inner);
        let (caller, next) = oneshot::channel();
        let sent: Result<(), Error> = match draft.take_if(|_| result.is_ok()) {
            Some((terms, draft)) => {
                terms.client.steps.clone().send(Step::Commit(terms, draft, caller))
            }
            None => self.owner().end(result, caller),
        };
        let next = match sent {
            Ok(()) => next.await.unwrap_or_else(|_| owner::lost_commit()),
            Err(error) => NextTry::Done(Err(error)),
        };
        if let NextTry::Done(done) = &next {
            notices::if_undetermined(done.as_ref().err());
        }
        next
    }

    fn with_draft<T>(&self, step: impl FnOnce(&Terms, &mut Draft) -> T) -> Option<T> {
        let mut draft = self.draft.lock().unwrap_or_else(PoisonError::into_inner);
        draft.as_mut().map(|(terms, draft)| step(terms, draft))
    }
}
