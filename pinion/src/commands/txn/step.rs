//! The steps of which the command line and the shell make transactions.

use pinion_client::{Error, LeaseId, Operation, Transaction, TxnRefusal};

/// One line of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Put(Vec<u8>, Vec<u8>),
    PutLeased(Vec<u8>, Vec<u8>, LeaseId),
    DemandLease(LeaseId),
    /// The lock of this name has this fencing number.
    DemandLock(Vec<u8>, u64),
    Delete(Vec<u8>),
    Exists(Vec<u8>),
    Absent(Vec<u8>),
    Equals(Vec<u8>, Vec<u8>),
    Check(Vec<u8>),
    Compute(Vec<u8>, Operation),
}

impl Step {
    pub(crate) fn put(key: Vec<u8>, value: Vec<u8>, lease: Option<LeaseId>) -> Self {
        match lease {
            Some(lease) => Self::PutLeased(key, value, lease),
            None => Self::Put(key, value),
        }
    }

    pub(crate) async fn play(&self, transaction: &Transaction) -> Result<(), Error> {
        // What a condition is about must stay as it is until the commit.
        let demand = |holds: bool, key: &[u8]| match holds {
            true => transaction.check(key),
            false => Err(Error::Txn(TxnRefusal::ConditionFailed(key.to_vec()))),
        };
        match self {
            Self::Put(key, value) => transaction.put(key, value),
            Self::PutLeased(key, value, lease) => transaction.put_leased(key, value, *lease),
            Self::DemandLease(lease) => {
                transaction.demand_lease(*lease);
                Ok(())
            }
            Self::DemandLock(key, fence) => {
                let leader = transaction.leader(key).await?;
                demand(leader.is_some_and(|leader| leader.fence == *fence), key)
            }
            Self::Delete(key) => transaction.delete(key),
            Self::Exists(key) => demand(transaction.get(key).await?.is_some(), key),
            Self::Absent(key) => demand(transaction.get(key).await?.is_none(), key),
            Self::Equals(key, value) => {
                let found = transaction.get(key).await?;
                demand(found.as_deref() == Some(value.as_slice()), key)
            }
            Self::Check(key) => transaction.check(key),
            Self::Compute(key, operation) => transaction.compute(key, operation.clone()),
        }
    }

    /// The key that the step changes, and the bytes of the change.
    pub(crate) fn change(&self) -> Option<(&[u8], usize)> {
        match self {
            Self::Put(key, value) | Self::PutLeased(key, value, _) => Some((key, value.len())),
            Self::Delete(key) => Some((key, 0)),
            Self::Compute(key, operation) => Some((key, operation.byte_len())),
            Self::Exists(_)
            | Self::Absent(_)
            | Self::Equals(..)
            | Self::Check(_)
            | Self::DemandLease(_)
            | Self::DemandLock(..) => None,
        }
    }
}
