//! Server transactions from this end, with promise pipelining.

use super::connection::{Pending, Response, Target, read_capability};
use super::{Client, ClientError, answer};
use crate::calls::txn::server_txn::wire::{BEGIN, ResultsKind, TRANSACTION, TXN};
use crate::calls::txn::server_txn::{Begin, ServerTxnResult, Single, Step};
use crate::connection::methods::PINION_HOST;
use crate::interface::MESSAGE_WORDS;
use capnp_rpc::rpc_capnp::payload;
use std::cell::OnceCell;

/// The interface `Txn` of a store. Clones share the connection.
#[derive(Clone)]
pub struct RemoteHost {
    client: Client,
    capability: u32,
}

/// A transaction that a store runs. Dropping it rolls it back, unless its commit was sent.
pub struct RemoteTransaction {
    /// The call `begin`. Nobody takes its answer: the steps are addressed to it.
    begun: Pending,
    /// Why a step could not be sent. The store would commit without it, so no later one is sent.
    unsent: OnceCell<ClientError>,
    client: Client,
}

impl Client {
    /// Asks for the store's interface `Txn`.
    pub async fn host(&self) -> Result<RemoteHost, ClientError> {
        let capability = self.interface(&self.host, PINION_HOST).await?;
        Ok(RemoteHost { client: self.clone(), capability })
    }
}

impl RemoteHost {
    /// Begins a transaction, without waiting for the store.
    pub fn begin(&self, options: Begin) -> Result<RemoteTransaction, ClientError> {
        let target = Target { interface: TXN, method: BEGIN, read: read_capability };
        let shared = &self.client.handle.0;
        let begun = shared.call(self.capability, target, MESSAGE_WORDS, |to| options.write(to))?;
        Ok(RemoteTransaction { begun, unsent: OnceCell::new(), client: self.client.clone() })
    }

    /// Makes a call without a transaction.
    pub async fn call(&self, call: Single) -> Result<ServerTxnResult, ClientError> {
        let (method, words) = call.method();
        let target = Target { interface: TXN, method, read: read_answer::<TXN> };
        let Client { handle, timeout, .. } = &self.client;
        let pending = handle.0.call(self.capability, target, MESSAGE_WORDS + words, |params| {
            call.write(*timeout, params);
        })?;
        answer(self.client.wait(pending).await?)
    }
}

impl RemoteTransaction {
    /// Whether its connection has ended, so that a step would fail without having been sent.
    pub fn is_closed(&self) -> bool {
        self.client.is_closed()
    }

    /// Sends a step at once. The future only waits for its answer.
    pub fn call(
        &self,
        step: &Step,
    ) -> impl Future<Output = Result<ServerTxnResult, ClientError>> + use<> {
        let (method, words) = step.method();
        let target = Target { interface: TRANSACTION, method, read: read_answer::<TRANSACTION> };
        let pending = match self.unsent.get() {
            Some(error) => Err(error.clone()),
            None => self.begun.call(target, MESSAGE_WORDS + words, |params| step.write(params)),
        };
        let pending = pending.map_err(|error| self.unsent.get_or_init(|| error).clone());
        let client = self.client.clone();
        async move { answer(client.wait(pending?).await?) }
    }
}

impl Drop for RemoteTransaction {
    fn drop(&mut self) {
        self.begun.release();
    }
}

fn read_answer<const INTERFACE: u64>(
    method: u16,
    payload: payload::Reader<'_>,
) -> Result<Response, ClientError> {
    let results = ResultsKind::of((INTERFACE, method)).expect("this end has sent the method");
    Ok(Response::Answer(Box::new(results.read(payload.get_content())?)))
}
