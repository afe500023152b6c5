//! A connection of a store on which any bytes come, from a client or from another store:
//! capnp/server/tests/connections/garbage/play.rs says how bytes become a conversation.

#![no_main]

#[path = "../../../capnp/server/tests/connections/memory.rs"]
mod memory;
#[path = "../../../capnp/server/tests/connections/garbage/play.rs"]
mod play;
#[path = "../../../capnp/server/tests/connections/receiver.rs"]
mod receiver;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    play::play(bytes);
});
