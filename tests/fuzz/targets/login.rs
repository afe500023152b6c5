//! A connection of a secure store on which any bytes come before a login:
//! capnp/server/tests/connections/garbage/play.rs says how bytes become a conversation.

#![no_main]

#[path = "../../../capnp/server/tests/connections/memory.rs"]
mod memory;
#[path = "../../../capnp/server/tests/connections/garbage/play.rs"]
mod play;
#[path = "../../../capnp/server/tests/connections/receiver.rs"]
mod receiver;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    play::play_before_login(bytes);
});
