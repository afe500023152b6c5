//! Connections as a view and `pinion cluster clients` show them.

use super::model::Client;
use pinion_capnp::admin::ClientInfo;

impl Client {
    /// The view of a connection that a store has reported.
    pub fn of(info: ClientInfo) -> Self {
        let known = |text: String| Some(text).filter(|text| !text.is_empty());
        Self {
            id: info.id(),
            address: known(info.address),
            user: known(info.user),
            name: known(info.name),
            store: info.store.0,
            core: info.core.0,
            from_store: info.from_store.map(|store| store.0),
            age_seconds: info.age.as_secs(),
            idle_seconds: info.idle.as_secs(),
            calls_in_flight: info.calls_in_flight,
            memory_bytes: info.memory_bytes,
            calls_per_s: info.calls_per_second,
            bytes_per_s: info.bytes_per_second,
            calls: info.calls,
            bytes: info.bytes,
            is_low_priority: info.is_low_priority,
            calls_delayed: info.calls_delayed,
            calls_refused: info.calls_refused,
            closed_connections: info.closed_connections,
        }
    }

    /// Appends a line of JSON. This is not in the command line's crate, which is not optimised.
    pub fn write_json(&self, lines: &mut Vec<u8>) -> serde_json::Result<()> {
        serde_json::to_writer(&mut *lines, self)?;
        lines.push(b'\n');
        Ok(())
    }
}
