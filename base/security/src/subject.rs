//! Who a certificate says that its owner is.
//!
//! | attribute of the subject | content |
//! | --- | --- |
//! | O | the cluster's name |
//! | OU | `pinion-store`, `pinion-admin`, `pinion-monitor` or `pinion-client` |
//! | CN | `store-ID` for a store, otherwise the user's name |

use crate::Error;
use pinion_types::StoreId;
use std::fmt;

/// Bytes of a name at most. X.509 allows a common name no more.
const NAME_BYTES_MAX: usize = 64;
/// Ids of stores are below this, as all counters of a cluster are.
const STORE_IDS_END: u64 = 1 << 62;

/// What a certificate is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// The store with this id.
    Store(StoreId),
    /// An administrator. It needs no record of a user.
    Admin,
    /// A monitor. It needs no record of a user.
    Monitor,
    /// The user of the certificate's name.
    Client,
}

/// The owner of a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Subject {
    /// The cluster's name. Unlike the cluster's id, it stays when a lost majority is given up.
    pub cluster: String,
    /// What the owner is.
    pub kind: Kind,
    /// The owner's name.
    pub name: String,
}

impl Kind {
    pub(crate) fn unit(self) -> &'static str {
        match self {
            Self::Store(_) => "pinion-store",
            Self::Admin => "pinion-admin",
            Self::Monitor => "pinion-monitor",
            Self::Client => "pinion-client",
        }
    }
}

impl Subject {
    /// A subject of a cluster. A store's name follows from its id, so `name` is ignored for it.
    pub fn new(cluster: &str, kind: Kind, name: &str) -> Result<Self, Error> {
        let name = match kind {
            Kind::Store(StoreId(id @ 1..STORE_IDS_END)) => format!("store-{id}"),
            Kind::Store(id) => return Err(Error::Invalid(format!("no store has the id {id}"))),
            _ => name.to_owned(),
        };
        check_name(&name)?;
        Ok(Self { cluster: cluster.to_owned(), kind, name })
    }

    /// The subject that these attributes stand for, if any.
    pub(crate) fn parse(cluster: &str, unit: &str, name: &str) -> Option<Self> {
        let id = name.strip_prefix("store-").and_then(|id| id.parse().ok()).unwrap_or(0);
        let kinds = [Kind::Store(StoreId(id)), Kind::Admin, Kind::Monitor, Kind::Client];
        let kind = kinds.into_iter().find(|kind| kind.unit() == unit)?;
        Self::new(cluster, kind, name).ok().filter(|subject| subject.name == name)
    }

    /// The id, if it is a store.
    pub fn store(&self) -> Option<StoreId> {
        if let Kind::Store(id) = self.kind { Some(id) } else { None }
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.kind {
            Kind::Store(id) => write!(f, "store {id}"),
            Kind::Admin => write!(f, "administrator {}", self.name),
            Kind::Monitor => write!(f, "monitor {}", self.name),
            Kind::Client => write!(f, "user {}", self.name),
        }
    }
}

/// Refuses a name of a user or a role that could be taken for something else in a log or a table.
pub(crate) fn check_name(name: &str) -> Result<(), Error> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.@".contains(&byte);
    if (1..=NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_plain) {
        return Ok(());
    }
    let shown = &name[..name.floor_char_boundary(NAME_BYTES_MAX + 1)];
    Err(Error::Invalid(format!(
        "{shown:?} is no name: a name has 1 to {NAME_BYTES_MAX} ASCII letters, digits and `-_.@`"
    )))
}
