//! Calls that reach the client's thread as batches, and the bound on the bytes of large ones.

use super::{FAMILY, SplitStore};
use futures_util::future::{join, join_all};
use futures_util::poll;
use pinion_client::{Error, ErrorKind, Options, Zone};
use rustix::process::Signal;
use std::time::Duration;

const LONG: Duration = Duration::from_mins(1);

fn patient() -> Options {
    Options { call_timeout: LONG, ..Options::default() }
}

fn key(number: usize) -> Vec<u8> {
    format!("{}{number}", char::from(b'a' + u8::try_from(number % 26).unwrap())).into_bytes()
}

#[tokio::test]
async fn each_call_of_a_list_has_its_own_outcome_while_regions_split() {
    for calls_max in [3, 4096] {
        let (store, client) = SplitStore::start(Options { calls_max, ..patient() });
        let builder = pinion_client::Client::builder([&store.server.address]);
        let other = builder.connect().await.unwrap();
        let call = async |number: usize| {
            let key = key(number);
            for round in 0..3 {
                let value = format!("{number}/{round}").repeat(1 + number % 100 / 99 * 3000);
                client.put(FAMILY, &key, value.as_bytes(), None).await.unwrap();
                assert_eq!(client.get(FAMILY, &key).await, Ok(Some(value.into())));
                if number % 50 == round {
                    let refused = client.put(FAMILY, b"", b"", None).await.unwrap_err();
                    assert_eq!(refused.kind(), ErrorKind::InvalidArgument);
                }
                client.delete(FAMILY, &key).await.unwrap();
                assert_eq!(client.get(FAMILY, &key).await, Ok(None));
            }
        };
        let splits = async {
            for border in [b"c", b"k", b"t"] {
                other.split_in(Zone::Raw, &[border.to_vec()]).await.unwrap();
            }
        };
        join(join_all((0..calls_max.clamp(100, 600)).map(call)), splits).await;
    }
}

#[tokio::test]
async fn a_put_goes_on_when_its_future_is_dropped() {
    let (store, client) = SplitStore::start(patient());
    // Else a put could end within its first poll.
    store.server.signal(Signal::STOP);
    for number in 0..10 {
        assert!(poll!(Box::pin(client.put(FAMILY, &key(number), b"v", None))).is_pending());
    }
    store.server.signal(Signal::CONT);
    let until_written = async |number| while client.get(FAMILY, &key(number)).await == Ok(None) {};
    tokio::time::timeout(LONG, join_all((0..10).map(until_written))).await.unwrap();
}

#[tokio::test]
async fn large_puts_that_are_not_polled_again_hold_up_no_other_one() {
    let (store, client) = SplitStore::start(Options { calls_max: 1, ..patient() });
    let value = vec![7; 1 << 20];
    store.server.signal(Signal::STOP);
    // They fill the queue.
    let mut small: Vec<_> = (0..1100).map(|_| Box::pin(client.timestamp())).collect();
    for call in &mut small {
        assert!(poll!(call).is_pending());
    }
    let mut parked: Vec<_> =
        (0..300).map(|_| Box::pin(client.put(FAMILY, b"parked", &value, None))).collect();
    for call in &mut parked {
        assert!(poll!(call).is_pending());
    }
    store.server.signal(Signal::CONT);
    assert_eq!(client.put(FAMILY, b"polled", &value, None).await, Ok(()));
}

#[tokio::test]
async fn only_puts_that_have_left_for_a_stopped_store_are_undetermined() {
    let (store, other) = SplitStore::start(patient());
    let options = Options { call_timeout: Duration::from_secs(3), ..Options::default() };
    let builder = pinion_client::Client::builder([&store.server.address]).options(options);
    let client = builder.wait(LONG).connect().await.unwrap();
    while client.get(FAMILY, b"a").await.is_err() {}
    let value = vec![7; 1 << 20];
    let key = |number: usize| format!("a{number}").into_bytes();
    store.server.signal(Signal::STOP);
    let put = async |number| client.put(FAMILY, &key(number), &value, None).await.unwrap_err();
    let errors: Vec<Error> = join_all((0..300).map(put)).await;
    store.server.signal(Signal::CONT);
    let doubts = errors.iter().filter(|error| error.is_undetermined()).count();
    assert!((1..60).contains(&doubts), "{doubts}");
    for (number, error) in errors.iter().enumerate().filter(|(_, it)| !it.is_undetermined()) {
        assert_eq!(error.kind(), ErrorKind::TimedOut);
        assert_eq!(other.get(FAMILY, &key(number)).await, Ok(None));
    }
}
