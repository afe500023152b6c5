//! The new public items of `pinion_backup`.

use super::super::uses::{returns, some};
use pinion_backup::{BackupId, Destination, EncryptionKey, Error, Listed};
use std::fmt::Debug;

fields! {
    Listed { is_encrypted: bool }
}

variants! {
    Error {
        KeyFile(String), MissingKey { file: String }, WrongKey { file: String },
        NewKey { base: BackupId }, LeaseRecord { key: Vec<u8> }, FirstLease { key: Vec<u8> },
    }
}

traits! {
    [Clone + Debug + Send + Sync] EncryptionKey;
}

functions! { returns, EncryptionKey {
    parse_file(&str) -> Result<Vec<EncryptionKey>, Error>;
}}

functions! { returns, Destination {
    with_keys(Destination, Vec<EncryptionKey>) -> Destination;
    with_keys(Destination, Option<EncryptionKey>) -> Destination;
}}
