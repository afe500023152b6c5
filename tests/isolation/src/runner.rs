//! A transaction that either the Rust client or a store runs.

use pinion_client::{Error, Footprint, ThinTransaction, Timestamp, Transaction, TxnScan};

pub(crate) enum Runner<'a> {
    Client(Box<Transaction>),
    Store(ThinTransaction<'a>),
}

impl Runner<'_> {
    pub(crate) async fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        let [value] = match self {
            Self::Client(transaction) => [transaction.get(key).await?],
            Self::Store(transaction) => transaction.get([key]).await?,
        };
        Ok(value.map(Vec::from))
    }

    pub(crate) async fn scan(&self, scan: TxnScan) -> Result<Vec<(Vec<u8>, Vec<u8>)>, Error> {
        let pairs = match self {
            Self::Client(transaction) => transaction.scan(scan).await?,
            Self::Store(transaction) => transaction.scan(scan).await?,
        };
        Ok(pairs.into_iter().map(|(key, value)| (key, value.into())).collect())
    }

    pub(crate) fn put(&self, key: &[u8], value: &[u8]) -> Result<(), Error> {
        match self {
            Self::Client(transaction) => transaction.put(key, value)?,
            Self::Store(transaction) => transaction.put(key, value),
        }
        Ok(())
    }

    /// If the client's own commit fails, `footprint` gets what the transaction has used.
    pub(crate) async fn commit(
        self,
        footprint: &mut Option<Footprint>,
    ) -> Result<Timestamp, Error> {
        match self {
            Self::Client(own) => own.commit_or_footprint().await.map_err(|(error, used)| {
                *footprint = Some(used);
                error
            }),
            Self::Store(server_txn) => server_txn.commit().await,
        }
    }
}
