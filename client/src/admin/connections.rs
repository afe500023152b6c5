//! Lists and closes the connections of a store.

use super::AdminClient;
use crate::{Error, StoreId};
use pinion_capnp::admin::{ClientList, CloseClients, ListClients};
use pinion_runtime::compiled_once;

impl AdminClient<'_> {
    /// The connections of a store that match. With `closes`, the store closes them.
    #[compiled_once(?Send)]
    pub(crate) async fn store_clients(
        &self,
        store: StoreId,
        request: &ListClients,
        closes: bool,
    ) -> Result<ClientList, Error> {
        let answer = match closes {
            true => {
                // The answer may wait until thousands of connections have ended.
                let connection =
                    self.router.store_connection(store).await.map_err(Error::Failed)?;
                let connection = connection.with_timeout(self.calls.timeout());
                connection.ask(&CloseClients(request.clone())).await.map_err(Error::Failed)
            }
            false => self.ask_store(store, request).await,
        };
        let mut list = answer.map_err(|error| match error {
            Error::Failed(error) => Error::from_failed(error),
            other => other,
        })?;
        for client in &mut list.clients {
            client.store = store;
        }
        Ok(list)
    }
}
