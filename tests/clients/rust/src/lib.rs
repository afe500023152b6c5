//! Gives each example in the documentation of `pinion-client` a store of its own.

use anyhow::{Context as _, Result};
use futures_channel::oneshot;
use futures_util::FutureExt as _;
use futures_util::future::LocalBoxFuture;
use pinion_client::{Client, Options};
use pinion_store::config::{Config, Io};
use pinion_store::server::{Process, TemporaryStore};
use std::net::SocketAddr;
use std::time::Duration;

/// An example that takes longer is stuck.
const TIME_MAX: Duration = Duration::from_mins(2);

type Body<'a> = Box<dyn FnOnce(Client) -> LocalBoxFuture<'a, Result<()>> + 'a>;

/// Runs an example on tokio with the client of a new, empty store. Panics if the example fails.
pub fn example(body: impl AsyncFnOnce(Client) -> Result<()>) {
    with_store(Box::new(|client| body(client).boxed_local())).expect("the example succeeds");
}

/// This is not generic, so the examples do not compile it again.
fn with_store(body: Body<'_>) -> Result<()> {
    let config = Config {
        cores: 1,
        io: Io::Portable,
        memory: toml::Value::from("256M").try_into()?,
        // An embedded store would spend most of an example's time on zeroing large segments.
        log: toml::from_str("segment_size = '1M'")?,
        limits: toml::from_str("value_max = '256K'")?,
        ..TemporaryStore::config(None)
    };
    let (stop, stopped) = oneshot::channel::<()>();
    let stopped = Box::pin(stopped.map(|_| "the example has ended"));
    let (store, ready) =
        TemporaryStore::start(config, tempfile::tempdir()?, Process::Foreign, stopped, TIME_MAX)?;
    let result = ready.context("the store is not ready").and_then(|it| run(body, it.address));
    drop(stop);
    TemporaryStore::end_all(vec![store]).and(result)
}

fn run(body: Body<'_>, store: SocketAddr) -> Result<()> {
    let running = body(Client::connect_blocking(&[store], Options::default())?);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build()?;
    runtime.block_on(async { tokio::time::timeout(TIME_MAX, running).await })?
}
