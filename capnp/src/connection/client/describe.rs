//! Tells the store who this client is.

use super::connection::{Response, Target};
use super::{Client, ClientError};
use crate::connection::methods::{PINION, PINION_DESCRIBE};
use crate::generated::pinion_capnp::pinion::describe_params;
use crate::interface::MESSAGE_WORDS;
use pinion_types::StoreId;

/// Bytes of a name that are sent. The store keeps fewer.
const SENT_BYTES_MAX: usize = 256;

impl Client {
    /// Gives the connection a name for operators, and asks for a low priority or a normal one. It
    /// holds for all later calls. This does not wait for the store.
    pub fn describe(&self, name: &str, is_low_priority: bool) -> Result<(), ClientError> {
        self.describe_from(StoreId(0), name, is_low_priority)
    }

    /// The same for a connection that this store has opened. Later descriptions keep the store.
    pub fn describe_from(
        &self,
        store: StoreId,
        name: &str,
        is_low_priority: bool,
    ) -> Result<(), ClientError> {
        let name = &name[..name.floor_char_boundary(SENT_BYTES_MAX)];
        let target = Target {
            interface: PINION,
            method: PINION_DESCRIBE,
            read: |_, _| Ok(Response::Answer(Box::new(()))),
        };
        let sent = self.handle.0.call(self.pinion, target, MESSAGE_WORDS, |params| {
            let mut params: describe_params::Builder<'_> = params.init_as();
            params.set_name(name);
            params.set_low_priority(is_low_priority);
            params.set_store_id(store.0);
        });
        sent.map(drop)
    }
}
