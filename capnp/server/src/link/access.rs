//! The call by which stores share users, roles and tokens.

use crate::generated::link_capnp::{access_reply, access_request};
use pinion_capnp::Refusal;
use pinion_capnp::convert::DecodeError;
use pinion_capnp::convert::access::{read_digest, read_table, write_table};
use pinion_capnp::convert::refusal::{read_error, write_error};
use pinion_capnp::interface::{Answer, Call};
use pinion_capnp::limits::RequestLimits;
use pinion_security::{Digest, Table};
use pinion_types::StoreId;

/// A request about the table of users, roles and tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum AccessRequest {
    /// Asks the leader of the system region for the table, unless it has this version.
    Read(u64),
    /// Tells a store that the table has changed.
    Refresh,
    /// Asks that leader to spend the join token with the first hash, for the key with the second.
    Spend(Digest, Digest),
}

/// The answer to an [`AccessRequest`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum AccessReply {
    /// The asking store's copy is up to date, or the asked one's is now.
    Unchanged,
    /// The table.
    Table(Box<Table>),
    /// The new store's id.
    Spent(StoreId),
}

impl Call for AccessRequest {
    type Params = access_request::Owned;
    type Answer = AccessReply;

    fn write(&self, mut params: access_request::Builder<'_>) {
        match self {
            Self::Read(version) => params.set_read(*version),
            Self::Refresh => params.set_refresh(()),
            Self::Spend(token, key) => {
                let mut spend = params.init_spend();
                spend.set_token(&token.0);
                spend.set_key(&key.0);
            }
        }
    }

    fn read(params: access_request::Reader<'_>, _: &RequestLimits) -> Result<Self, DecodeError> {
        Ok(match params.which()? {
            access_request::Read(version) => Self::Read(version),
            access_request::Refresh(()) => Self::Refresh,
            access_request::Spend(spend) => {
                Self::Spend(read_digest(spend.get_token()?)?, read_digest(spend.get_key()?)?)
            }
        })
    }
}

impl Answer for AccessReply {
    type Results = access_reply::Owned;

    fn write(&self, mut results: access_reply::Builder<'_>) {
        match self {
            Self::Unchanged => results.set_unchanged(()),
            Self::Table(table) => write_table(results.init_table(), table),
            Self::Spent(store) => results.set_store_id(store.0),
        }
    }

    fn write_refusal(refusal: &Refusal, results: access_reply::Builder<'_>) -> bool {
        write_error(results.init_error(), refusal);
        true
    }

    fn read(results: access_reply::Reader<'_>) -> Result<Result<Self, Refusal>, DecodeError> {
        Ok(match results.which()? {
            access_reply::Unchanged(()) => Ok(Self::Unchanged),
            access_reply::Table(table) => Ok(Self::Table(Box::new(read_table(table?)?))),
            access_reply::StoreId(store) => Ok(Self::Spent(StoreId(store))),
            access_reply::Error(error) => Err(read_error(error?)?),
        })
    }
}
