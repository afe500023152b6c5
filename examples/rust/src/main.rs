//! Keeps raw puts or gets in flight on one connection of the stock `capnp-rpc` crate. It has the
//! arguments, keys and output of examples/cpp/load.cpp, but neither TLS nor a login.

use anyhow::{Context, Result, bail, ensure};
use capnp_rpc::{RpcSystem, rpc_twoparty_capnp::Side, twoparty::VatNetwork};
use futures_util::FutureExt;
use raw_capnp::{done_answer, get_answer, raw};
use std::cell::Cell;
use std::num::{NonZeroU32, NonZeroU64};
use std::rc::Rc;
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader, BufWriter, DuplexStream};
use tokio::net::{TcpStream, tcp::OwnedWriteHalf};
use tokio::task::{JoinSet, LocalSet, spawn_local, yield_now};
use tokio_util::compat::{TokioAsyncReadCompatExt, TokioAsyncWriteCompatExt};

include!(concat!(env!("OUT_DIR"), "/schemas.rs"));

const USAGE: &str = "usage: load ADDRESS put|get RECORDS VALUE_BYTES IN_FLIGHT SECONDS";
const BUFFER_BYTES: usize = 64 << 10;

fn main() -> Result<()> {
    let options = Options::parse().context(USAGE)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
    LocalSet::new().block_on(&runtime, run(options))
}

struct Options {
    address: String,
    is_put: bool,
    records: NonZeroU64,
    value_bytes: u32,
    in_flight: NonZeroU32,
    duration: Duration,
}

impl Options {
    fn parse() -> Result<Self> {
        let words: Vec<_> = std::env::args().skip(1).collect();
        let [address, operation, records, value_bytes, in_flight, seconds] = &words[..] else {
            bail!("six arguments are needed");
        };
        ensure!(operation == "put" || operation == "get", "{operation} is neither put nor get");
        Ok(Self {
            address: address.clone(),
            is_put: operation == "put",
            records: records.parse()?,
            value_bytes: value_bytes.parse()?,
            in_flight: in_flight.parse()?,
            duration: Duration::try_from_secs_f64(seconds.parse()?)?,
        })
    }
}

async fn connect(address: &str) -> Result<pinion_capnp::pinion::Client> {
    let stream = TcpStream::connect(address).await.context(address.to_owned())?;
    stream.set_nodelay(true)?;
    let (input, output) = stream.into_split();
    let (pipe, written) = tokio::io::duplex(BUFFER_BYTES);
    spawn_local(send_in_bursts(written, output));
    let input = BufReader::with_capacity(BUFFER_BYTES, input).compat();
    let pipe = BufWriter::new(pipe).compat_write();
    let network = VatNetwork::new(input, pipe, Side::Client, Default::default());
    let mut rpc = RpcSystem::new(Box::new(network), None);
    let pinion = rpc.bootstrap(Side::Server);
    spawn_local(rpc);
    Ok(pinion)
}

/// The library flushes after each message, so a `BufWriter` alone makes a packet of each. It writes
/// to a pipe in memory instead, and this task sends when the other tasks have nothing to add.
async fn send_in_bursts(mut pipe: DuplexStream, mut output: OwnedWriteHalf) -> Result<()> {
    let mut burst = Vec::with_capacity(BUFFER_BYTES);
    while pipe.read_buf(&mut burst).await? > 0 {
        while burst.len() < BUFFER_BYTES {
            yield_now().await;
            let Some(Ok(1..)) = pipe.read_buf(&mut burst).now_or_never() else { break };
        }
        output.write_all(&burst).await?;
        burst.clear();
    }
    Ok(())
}

async fn run(options: Options) -> Result<()> {
    let pinion = connect(&options.address).await?;
    let raw = pinion.raw_request().send().promise.await?.get()?.get_raw()?;
    let load = Rc::new(Load { raw, options, counts: Counts::default() });
    let (start, mut callers) = (Instant::now(), JoinSet::new());
    for _ in 0..load.options.in_flight.get() {
        let load = load.clone();
        callers.spawn_local(async move {
            while start.elapsed() < load.options.duration {
                if load.options.is_put { load.put().await? } else { load.get().await? }
            }
            anyhow::Ok(())
        });
    }
    while let Some(ended) = callers.join_next().await {
        ended??;
    }
    println!(
        r#"{{"operations":{},"seconds":{},"not_found":{},"busy":{}}}"#,
        load.counts.operations.get(),
        start.elapsed().as_secs_f64(),
        load.counts.not_found.get(),
        load.counts.busy.get(),
    );
    Ok(())
}

#[derive(Default)]
struct Counts {
    operations: Cell<u64>,
    not_found: Cell<u64>,
    busy: Cell<u64>,
}

struct Load {
    raw: raw::Client,
    options: Options,
    counts: Counts,
}

impl Load {
    async fn put(&self) -> Result<()> {
        let mut request = self.raw.put_request();
        request.get().set_key(self.key().as_bytes());
        fastrand::fill(request.get().init_value(self.options.value_bytes));
        if let done_answer::Error(error) = request.send().promise.await?.get()?.which()? {
            return self.count_busy(error?);
        }
        self.counts.operations.update(|count| count + 1);
        Ok(())
    }

    async fn get(&self) -> Result<()> {
        let mut request = self.raw.get_request();
        request.get().set_key(self.key().as_bytes());
        match request.send().promise.await?.get()?.which()? {
            get_answer::Error(error) => return self.count_busy(error?),
            get_answer::NotFound(()) => self.counts.not_found.update(|count| count + 1),
            get_answer::Value(value) => _ = value?,
        }
        self.counts.operations.update(|count| count + 1);
        Ok(())
    }

    fn count_busy(&self, error: common_capnp::error::Reader) -> Result<()> {
        ensure!(matches!(error.which()?, common_capnp::error::ServerBusy(_)), "{error:?}");
        self.counts.busy.update(|count| count + 1);
        Ok(())
    }

    /// "user" and the SplitMix64 hash of a random record, as in `pinion bench raw`.
    fn key(&self) -> String {
        let record = fastrand::u64(..self.options.records.get());
        let mut hash = record.wrapping_add(0x9e37_79b9_7f4a_7c15);
        hash = (hash ^ (hash >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        hash = (hash ^ (hash >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        format!("user{:016x}", hash ^ (hash >> 31))
    }
}
