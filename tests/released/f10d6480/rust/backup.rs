//! The new public items of `pinion_backup`.

use super::super::uses::some;
use pinion_backup::{BackupId, Error};

variants! {
    Error {
        OtherRights { what: String }, NoUsers(BackupId), WhichRestore(Vec<String>),
        TooLarge { keys: &'static str, key: Vec<u8>, why: String },
    }
}
