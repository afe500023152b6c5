//! A store that runs the calls of a caller that knows no regions.

use pinion_capnp::txn::{Header, InRegion};
use pinion_client::{ClientError, Error, ThinClient, Timestamp};
use pinion_runtime::time::timeout;
use pinion_txn::Mutation;
use pinion_txn::command::AtomicWrite;
use std::net::SocketAddr;
use std::time::Duration;

pub(crate) struct Host {
    address: SocketAddr,
    timeout: Duration,
    pub(crate) client: ThinClient,
}

impl Host {
    /// The connection, and each call, may take `timeout`.
    pub(crate) async fn connect(address: SocketAddr, timeout: Duration) -> Result<Self, Error> {
        Ok(Self { address, timeout, client: ThinClient::connect(address, timeout).await? })
    }

    /// Calls `TxnKv.atomicWrite` with no region and no timestamp. The store may forward the call.
    pub(crate) async fn write_without_header(&self, change: Mutation) -> Result<Timestamp, Error> {
        let late = ClientError::TimedOut(self.timeout);
        let connected = timeout(self.timeout, pinion_capnp::Client::connect(self.address)).await;
        let connection = connected
            .unwrap_or(Err(late.clone()))
            .map_err(|last| Error::Unreachable { addresses: vec![self.address], last })?;
        let command = AtomicWrite { observed_ts: Timestamp::ZERO, mutations: vec![change] };
        let call = InRegion { header: Header::default(), command };
        match timeout(self.timeout, connection.ask_txn(&call)).await.unwrap_or(Err(late)) {
            Ok(answer) => answer.map_err(Error::Txn),
            Err(error) if error.may_be_done() => Err(Error::Undetermined(error)),
            Err(ClientError::Refused(refusal)) => Err(Error::Refused(refusal)),
            Err(error) => Err(Error::Failed(error)),
        }
    }
}
