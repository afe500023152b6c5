//! The client library as programs use it that know nothing of our runtime: from a plain thread, and
//! from tokio.

mod drafts;
mod examples;
mod guards;
mod lists;
mod ranges;
mod timeouts;
mod transactions;
mod versions;

use super::process::{Server, scratch};
use pinion_client::{At, Client, ColumnFamily, Error, Operations, Options, TxnOptions, Zone};
use std::time::Duration;

const FAMILY: ColumnFamily = ColumnFamily::Default;

/// A store whose raw and transactional keys are split at `h` and `p`.
struct SplitStore {
    server: Server,
    _home: tempfile::TempDir,
}

impl SplitStore {
    fn start(options: Options) -> (Self, Client) {
        let home = scratch();
        let server = Server::start(&home.path().join("store"), &[]);
        let client =
            Client::builder([&server.address]).options(options).connect_blocking().unwrap();
        for zone in [Zone::Raw, Zone::Transactional] {
            client.blocking().split_in(zone, &[b"h".to_vec(), b"p".to_vec()]).unwrap();
        }
        (Self { server, _home: home }, client)
    }
}

#[tokio::test]
async fn one_host_name_with_an_address_is_enough() {
    let (store, client) = SplitStore::start(Options::default());
    let name = store.server.address.replace("127.0.0.1", "localhost");
    let named = tokio::spawn(Client::builder(["no port", &name]).connect()).await.unwrap();
    assert_eq!(named.unwrap().id(), client.id());
    let error = Client::builder(["localhost"]).connect().await.err().unwrap();
    assert!(matches!(&error, Error::Resolve { name, .. } if name == "localhost"), "{error}");
    let error = Client::builder([""; 0]).connect().await.err().unwrap();
    assert!(error.to_string().contains("no address is given"), "{error}");
}

#[tokio::test]
async fn a_panic_on_the_clients_thread_fails_only_its_call() {
    let (_store, client) = SplitStore::start(Options { calls_max: 1, ..Options::default() });
    let open = client.begin(TxnOptions::default()).await.unwrap();
    open.put(b"kept", b"v").unwrap();
    let slept = client.transact(TxnOptions::default(), async |transaction| {
        transaction.put(b"lost", b"v")?;
        tokio::time::sleep(Duration::from_millis(1)).await;
        Ok(())
    });
    assert!(matches!(slept.await, Err(Error::Panicked(message)) if message.contains("Tokio")));
    let read = client.read::<()>(At::Now, async |at| panic!("{:?}", at.get(b"lost").await?));
    assert_eq!(read.await, Err(Error::Panicked("None".to_owned())));
    let early = client.run::<(), std::future::Ready<_>, _>(|_| panic!("before the future"));
    assert_eq!(early.await, Err(Error::Panicked("before the future".to_owned())));
    open.commit().await.unwrap();
    let snapshot = client.snapshot(At::Now).await.unwrap();
    assert_eq!(snapshot.batch_get(&["kept", "lost"]).await, Ok(vec![Some("v".into()), None]));
}

#[tokio::test]
async fn closures_that_have_all_places_may_call_their_client() {
    let (_store, client) = SplitStore::start(Options { calls_max: 2, ..Options::default() });
    let options = TxnOptions { timeout: Duration::from_mins(1), ..TxnOptions::default() };
    let outer = |number: u8| {
        let inner = client.clone();
        let of_inner = options.clone();
        client.transact(options.clone(), async move |transaction| {
            inner.put(FAMILY, &[number], b"raw", None).await?;
            inner.transact(of_inner.clone(), async move |it| it.put(&[number, 0], b"v")).await?;
            transaction.put(&[number, 1], b"v")
        })
    };
    assert_eq!(futures_util::future::join_all((0..20).map(outer)).await, vec![Ok(()); 20]);
}

#[test]
fn a_plain_thread_and_tokio_share_a_client() {
    let home = scratch();
    let server = Server::start(&home.path().join("store"), &[]);
    let stores = [server.address.parse().unwrap()];
    let client = Client::connect_blocking(&stores, Options::default()).unwrap();
    client.blocking().put(FAMILY, b"thread", b"plain", None).unwrap();
    let others = client.clone();
    let thread = std::thread::spawn(move || others.blocking().get(FAMILY, b"thread"));
    assert_eq!(thread.join().unwrap().unwrap().as_deref(), Some(&b"plain"[..]));

    let tokio = tokio::runtime::Builder::new_multi_thread().worker_threads(2).build().unwrap();
    tokio.block_on(async {
        let tasks = (0..100).map(|number: u32| {
            let client = client.clone();
            tokio::spawn(async move {
                client.put(FAMILY, format!("t{number:03}").as_bytes(), b"tokio", None).await
            })
        });
        for task in tasks.collect::<Vec<_>>() {
            task.await.unwrap().unwrap();
        }
        let keys: Vec<_> = (0..100).map(|number| format!("t{number:03}").into_bytes()).collect();
        let results = client.batch_get(FAMILY, &keys).await.unwrap();
        assert_eq!(
            results
                .iter()
                .filter(|found| *found == pinion_client::OperationResult::Value(b"tokio"))
                .count(),
            100
        );
        // A call goes on without its future, and connecting works from here too.
        drop(client.put(FAMILY, b"dropped", b"", None));
        assert_eq!(Client::connect(&stores, Options::default()).await.unwrap().id(), client.id());
    });
    let empty = client.blocking().batch(Operations::default()).unwrap_err();
    assert!(matches!(empty, Error::Refused(_)), "{empty}");
    drop(server);
}

#[test]
fn the_last_handle_ends_the_thread_and_an_unreachable_store_is_an_error() {
    let threads = || {
        let names = std::fs::read_dir("/proc/self/task").unwrap().map(|task| {
            std::fs::read_to_string(task.unwrap().path().join("comm")).unwrap_or_default()
        });
        names.filter(|name| name.starts_with("the-last-client")).count()
    };
    let home = scratch();
    let server = Server::start(&home.path().join("store"), &[]);
    let options = Options { name: "the-last-client".to_owned(), ..Options::default() };
    let client =
        Client::connect_blocking(&[server.address.parse().unwrap()], options.clone()).unwrap();
    let copy = client.clone();
    drop(client);
    copy.blocking().put(FAMILY, b"k", b"v", None).unwrap();
    assert!(threads() > 0);
    drop(copy);
    let ended = (0..100).any(|_| {
        std::thread::sleep(std::time::Duration::from_millis(20));
        threads() == 0
    });
    assert!(ended, "the thread outlives its handles");
    let error = Client::connect_blocking(&["127.0.0.1:1".parse().unwrap()], options).err().unwrap();
    assert!(error.to_string().contains("cannot reach a store at 127.0.0.1:1"), "{error}");
}
