//! Calls that nobody awaits, and calls that are pipelined on answers that fail.

use crate::capnp_rpc::{connect, get, until};
use capnp::any_pointer;
use capnp::capability::{FromClientHook as _, Request};
use capnp::traits::HasTypeId as _;
use pinion_capnp::generated::pinion_capnp::pinion;
use pinion_capnp::generated::pinion_capnp::pinion::{link_answer, link_hello};
use pinion_capnp::generated::raw_capnp::{bulk_loader, load_answer, raw};
use pinion_capnp_server::generated::link_capnp::link;
use pinion_runtime::executor::block_on;
use std::time::Duration;

/// A chunk as an ordinary call, which is how pycapnp sends it.
fn chunk(loader: &bulk_loader::Client) -> Request<any_pointer::Owned, any_pointer::Owned> {
    loader.client.new_call(bulk_loader::Client::TYPE_ID, 0, None)
}

/// The number of pairs that the load wrote, unless it failed.
async fn done(loader: &bulk_loader::Client) -> Option<u64> {
    let answer = loader.done_request().send().promise.await.unwrap();
    match answer.get().unwrap().which().unwrap() {
        load_answer::Pairs(pairs) => Some(pairs),
        load_answer::Error(_) => None,
    }
}

#[test]
fn chunks_that_nobody_awaits_are_written_before_done() {
    block_on(async {
        let (client, memory) = connect().await;
        memory.set_delay(Duration::from_millis(5));
        let raw = client.raw_request().send().pipeline.get_raw();
        let opened = raw.bulk_load_request().send().promise.await.unwrap();
        let loader = opened.get().unwrap().get_loader().unwrap();
        for key in 0..20 {
            let mut request = chunk(&loader);
            let params = request.get().init_as::<bulk_loader::put_params::Builder<'_>>();
            params.init_pairs(1).get(0).set_key(&[key]);
            drop(request.send());
        }
        drop(loader.done_request().send());
        assert_eq!(done(&loader).await, Some(20));
        assert!(get(&raw, &[19]).await.is_some());
    })
    .unwrap();
}

#[test]
fn a_malformed_chunk_fails_the_load() {
    block_on(async {
        let (client, _) = connect().await;
        let raw = client.raw_request().send().pipeline.get_raw();
        let loader = raw.bulk_load_request().send().pipeline.get_loader();
        let mut request = chunk(&loader);
        request.get().set_as::<capnp::text::Owned>("no struct").unwrap();
        assert!(request.send().promise.await.is_err());
        assert_eq!(done(&loader).await, None);
    })
    .unwrap();
}

#[test]
fn a_put_that_nobody_awaits_is_written() {
    block_on(async {
        let (client, memory) = connect().await;
        memory.set_delay(Duration::from_millis(50));
        let answer = client.raw_request().send().promise.await.unwrap();
        let raw = answer.get().unwrap().get_raw().unwrap();
        let mut request = raw.put_request();
        request.get().set_key(b"key");
        drop(request.send());
        until(async || get(&raw, b"key").await.is_some()).await;
    })
    .unwrap();
}

#[test]
fn calls_pipelined_on_a_failed_answer_get_its_error() {
    block_on(async {
        let (client, _) = connect().await;
        let unknown: Request<any_pointer::Owned, any_pointer::Owned> =
            client.client.new_call(pinion::Client::TYPE_ID, 999, None);
        let unknown = unknown.send();
        let raw = raw::Client::new(unknown.pipeline.get_pointer_field(0).as_cap());
        let done = raw.bulk_load_request().send().pipeline.get_loader().done_request().send();
        let cause = unknown.promise.await.err().unwrap();
        let error = done.promise.await.err().unwrap();
        assert_eq!((error.kind, error.extra), (capnp::ErrorKind::Unimplemented, cause.extra));

        let raw = client.raw_request().send().pipeline.get_raw();
        let loads: Vec<_> = (0..300).map(|_| raw.bulk_load_request().send()).collect();
        let done = loads[299].pipeline.get_loader().done_request().send();
        let error = done.promise.await.err().unwrap();
        assert_eq!(error.kind, capnp::ErrorKind::Overloaded);
        assert!(error.extra.contains("too many bulk loads"), "{error}");
    })
    .unwrap();
}

#[test]
fn calls_pipelined_on_a_refused_link_get_the_refusal() {
    block_on(async {
        let (client, _) = connect().await;
        let mut hello: Request<any_pointer::Owned, any_pointer::Owned> =
            client.client.new_call(pinion::Client::TYPE_ID, 2, None);
        hello.get().init_as::<link_hello::Builder<'_>>();
        let asked = hello.send();
        let link = link::Client::new(asked.pipeline.get_pointer_field(0).as_cap());
        let call = link.allocate_ids_request().send();
        let answer = asked.promise.await.unwrap();
        let answer = answer.get().unwrap().get_as::<link_answer::Reader<'_>>().unwrap();
        let Ok(link_answer::Error(refusal)) = answer.which() else {
            panic!("a store that runs alone has no links");
        };
        let refusal = refusal.unwrap().get_message().unwrap().to_str().unwrap();
        let error = call.promise.await.err().unwrap();
        assert!(error.extra.contains(refusal), "{error}");
    })
    .unwrap();
}
