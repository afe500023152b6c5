//! Connections that have no identity yet.

use crate::garbage::play::{anonymous, greeting};
use crate::memory::Memory;
use crate::receiver::Receiver;
use capnp::traits::HasTypeId as _;
use futures_util::{AsyncReadExt as _, AsyncWriteExt as _};
use pinion_capnp::Limits;
use pinion_capnp::generated::pinion_capnp::pinion;
use pinion_capnp_server::{Origin, Pool, serve};
use pinion_runtime::executor::block_on;
use pinion_runtime::net::{TcpListener, TcpStream};
use pinion_runtime::spawn;

fn login(token: &str) -> Vec<u8> {
    let mut message = capnp::message::Builder::new_default();
    let mut call = message.init_root::<capnp_rpc::rpc_capnp::message::Builder<'_>>().init_call();
    call.set_interface_id(pinion::Client::TYPE_ID);
    call.set_method_id(7);
    call.reborrow().init_target().set_imported_cap(0);
    let params = call.init_params().get_content();
    params.init_as::<pinion::login_params::Builder<'_>>().set_token(token);
    capnp::serialize::write_message_to_words(&message)
}

#[test]
fn a_wrong_token_keeps_no_slot_that_another_caller_needs() {
    let test = async {
        let listener = TcpListener::bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let mut stranger = TcpStream::connect(listener.local_addr()).await.unwrap();
        let (stream, pool) = (listener.accept().await.unwrap(), Pool::new(usize::MAX));
        let services = Receiver::default().services(Memory::new(), Memory::new());
        let (limits, shared) = (Limits::default().into(), pool.clone());
        let served = spawn(async move {
            serve(
                stream,
                Origin { session: Some(anonymous()), ..Origin::default() },
                services,
                limits,
                &shared,
            )
            .await
        });
        stranger.write_all(&[greeting(), login("pinion_wrong")].concat()).await.unwrap();
        let mut answers = Vec::new();
        while !answers.ends_with(b"is unknown") {
            let mut byte = [0];
            stranger.read_exact(&mut byte).await.unwrap();
            answers.extend(byte);
        }
        assert!(pool.evict_one().is_some());
        assert!(served.await.is_err());
    };
    block_on(test).unwrap();
}
