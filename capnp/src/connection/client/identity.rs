//! Connecting with credentials.

use super::{Client, ClientError, answer, begin};
use crate::calls::identity::{Bootstrap, Identify, Identity, Login};
use crate::interface::Method;
use pinion_security::{Credentials, Rights, Stream};
use pinion_types::StoreId;
use std::net::SocketAddr;
use std::rc::Rc;

pub(super) struct Proved {
    store: StoreId,
    identity: Identity,
}

impl Client {
    /// Connects to a store, logs in if the credentials have a token, and sends their name and
    /// priority.
    pub async fn connect_with(
        address: SocketAddr,
        credentials: &Credentials,
    ) -> Result<Self, ClientError> {
        let stream = credentials.connect(address).await?;
        let store = proved_store(&stream);
        let mut client = credentials.step(1, Self::bootstrap(stream, credentials.mark())).await??;
        if let Some(store) = store {
            let identity = match credentials.token() {
                // A store takes a second to say that a token is wrong.
                Some(token) => credentials.step(2, client.ask_bootstrap(&Login(token))).await??,
                None => credentials.step(1, client.ask_bootstrap(&Identify)).await??,
            };
            client.proved = Some(Rc::new(Proved { store, identity }));
        }
        let client = credentials.step(1, client.with_interfaces()).await??;
        if let Some((name, is_low_priority)) = credentials.description() {
            client.describe(name, is_low_priority)?;
        }
        Ok(client)
    }

    /// Makes a call of the bootstrap object.
    pub async fn ask_bootstrap<C: Method<Bootstrap>>(
        &self,
        call: &C,
    ) -> Result<C::Answer, ClientError> {
        answer(self.wait(begin(&self.handle.0, self.pinion, call)?).await?)
    }

    /// Who this client was when it connected, if the connection has TLS.
    pub fn identity(&self) -> Option<&Identity> {
        self.proved.as_ref().map(|proved| &proved.identity)
    }

    /// Fails if the store has a certificate, and that is not for this id.
    pub fn check_is_store(&self, store: StoreId) -> Result<(), ClientError> {
        check_store(self.proved.as_ref().map(|proved| proved.store), store)
    }

    pub(super) fn rights(&self) -> &Rights {
        self.identity().map_or(&Rights::Unchecked, |identity| &identity.rights)
    }
}

pub(super) fn proved_store(stream: &Stream) -> Option<StoreId> {
    stream.store()?.store()
}

pub(super) fn check_store(proved: Option<StoreId>, meant: StoreId) -> Result<(), ClientError> {
    match proved.filter(|proved| *proved != meant) {
        Some(other) => Err(ClientError::Tls(format!(
            "store {meant} was expected, and the certificate there is for store {other}"
        ))),
        None => Ok(()),
    }
}
