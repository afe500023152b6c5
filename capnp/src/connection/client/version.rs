//! Refuses a store of a release that this one does not work with. Such a store ignores fields on
//! which the client relies, so no other code handles one.

use super::{Client, ClientError};
use crate::calls::admin::StoreInfo;

/// The major and minor version of the last release.
const OLDEST_STORE: (u32, u32) = (0, 6);

impl Client {
    /// Refuses a store that is too old. Otherwise, the errors of calls that the store does not know
    /// name it and its version from now on.
    pub fn accept_store(&self, info: &StoreInfo) -> Result<(), ClientError> {
        let at_address = info.addresses.first().map_or_default(|it| format!(" at {it}"));
        let name = format!("store {}{at_address} has version {}", info.store, info.version);
        if release_of(&info.version).is_some_and(|release| release < OLDEST_STORE) {
            let (major, minor) = OLDEST_STORE;
            let why = format!("{name}, and this client needs {major}.{minor}.0 or later");
            return Err(ClientError::Unimplemented(why));
        }
        self.handle.0.name_store(name);
        Ok(())
    }
}

fn release_of(version: &str) -> Option<(u32, u32)> {
    let mut numbers = version.split('.').map(str::parse);
    Some((numbers.next()?.ok()?, numbers.next()?.ok()?))
}
