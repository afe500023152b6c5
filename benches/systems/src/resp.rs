//! Servers that speak the protocol of Redis, set up to sync each write before they answer.

pub(crate) mod client;

use super::cost::Cost;
use super::load::{Load, Operation, VALUE_BYTES, WARMUP};
use super::usage::processor_time;
use crate::server::{Server, free_port, fresh, output, pinned};
use crate::{setup, stores};
use anyhow::{Context, Result, ensure};
use clap::ValueEnum;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// With 12 digits behind it, a key has 20 bytes, as in `pinion bench`.
const KEY_PREFIX: &str = "user0000";
/// Pairs in one command while the keys are written first.
const FILL_BATCH: u64 = 1000;
/// Their values are slices of random letters at so many offsets, so that blocks do not compress.
const FILL_OFFSETS: usize = 1 << 20;

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub(super) enum Product {
    Valkey,
    Redis,
    Kvrocks,
}

impl Product {
    /// The name of the program, and of its package in conda-forge and Debian.
    fn package(self) -> &'static str {
        match self {
            Self::Valkey => "valkey-server",
            Self::Redis => "redis-server",
            Self::Kvrocks => "kvrocks",
        }
    }

    /// Installs the build of conda-forge, or else Debian's.
    pub(super) fn install(self) -> Result<Installation> {
        let package = self.package();
        let prefix = match setup::conda(package) {
            Some(prefix) => prefix,
            None => setup::debian(&[package]).map(|()| "/usr".into())?,
        };
        let server = prefix.join("bin").join(package);
        let name = format!("{self:?} {}", setup::version(&server)?);
        Ok(Installation { product: self, server, name, rewrites_log: false })
    }
}

#[derive(Clone)]
pub(super) struct Installation {
    pub(super) product: Product,
    server: PathBuf,
    /// The product and its version.
    pub(super) name: String,
    pub(super) rewrites_log: bool,
}

impl Installation {
    /// The same server with its default: a child rewrites the log whenever that has doubled.
    pub(super) fn with_rewrites(&self) -> Self {
        Self { name: format!("{} with rewrites", self.name), rewrites_log: true, ..self.clone() }
    }

    /// Valkey's own benchmark if its package has one, and otherwise that of Redis.
    pub(super) fn benchmark(&self) -> Result<PathBuf> {
        let own = self.server.with_file_name("valkey-benchmark");
        if self.product == Product::Valkey && own.exists() {
            return Ok(own);
        }
        Ok(Product::Redis.install()?.server.with_file_name("redis-benchmark"))
    }

    /// Starts a server on one processor with an empty folder. Returns it and its port.
    pub(super) fn start(&self, cpu: usize, directory: &Path) -> Result<(Server, String)> {
        fresh(directory)?;
        let port = free_port()?;
        let mut command = pinned(cpu, &self.server);
        command.args(["--port", &port, "--bind", "127.0.0.1", "--dir"]).arg(directory);
        if self.product == Product::Kvrocks {
            // Its workers block in a sync, so it needs several even on one processor.
            command.args(["--rocksdb.write_options.sync", "yes"]);
        } else {
            command.args(["--appendonly", "yes", "--appendfsync", "always"]);
            command.args(["--save", ""]);
            if !self.rewrites_log {
                command.args(["--auto-aof-rewrite-percentage", "0"]);
            }
        }
        let server = Server::spawn(command.stdout(Stdio::null()))?;
        stores::wait(&format!("{} serves", self.name), || connect(&port).is_ok())?;
        Ok((server, port))
    }
}

fn connect(port: &str) -> std::io::Result<TcpStream> {
    TcpStream::connect(format!("127.0.0.1:{port}"))
}

/// This program, on one processor.
pub(super) fn this_program(cpu: usize) -> Command {
    // Unlike the program's path, this link stays valid if the program is rebuilt.
    pinned(cpu, Path::new(&format!("/proc/{}/exe", std::process::id())))
}

/// The client of a server.
pub(super) struct Client {
    pub(super) benchmark: PathBuf,
    pub(super) port: String,
    pub(super) keys: u64,
    pub(super) cpu: usize,
    pub(super) rewrites_log: bool,
}

impl Client {
    /// Writes every key once. The random keys of redis-benchmark would leave some out.
    pub(super) fn fill(&self) -> Result<()> {
        let mut stream = BufReader::new(connect(&self.port)?);
        let letters = random_letters(FILL_OFFSETS + VALUE_BYTES);
        for first in (0..self.keys).step_by(FILL_BATCH.try_into()?) {
            let count = FILL_BATCH.min(self.keys - first);
            let mut command = format!("*{}\r\n$4\r\nMSET\r\n", 1 + 2 * count).into_bytes();
            for key in first..first + count {
                let value = &letters[fastrand::usize(..FILL_OFFSETS)..][..VALUE_BYTES];
                write!(command, "$20\r\n{KEY_PREFIX}{key:012}\r\n${VALUE_BYTES}\r\n{value}\r\n")?;
            }
            stream.get_mut().write_all(&command)?;
            let mut reply = String::new();
            stream.read_line(&mut reply)?;
            ensure!(reply == "+OK\r\n", "MSET was answered with {reply:?}");
        }
        Ok(())
    }

    /// Measures with redis-benchmark. A batch is one command.
    pub(super) fn measure(&self, load: Load, duration: Duration, server: &Server) -> Result<Cost> {
        self.run(load, self.turns_in(duration, load, server)?, server)
    }

    /// Measures the latencies of single puts with [`client`], after a warm-up.
    pub(super) fn measure_single(
        &self,
        load: Load,
        [warmup, duration]: [Duration; 2],
        server: &Server,
    ) -> Result<Cost> {
        let mut client = this_program(self.cpu);
        client.args(["resp-client", "--connect", &format!("127.0.0.1:{}", self.port)]);
        client.args(["--records", &self.keys.to_string()]).args(load.callers().split(' '));
        client.args(["--warmup-ms", &warmup.as_millis().to_string()]);
        client.args(["--duration-ms", &duration.as_millis().to_string()]);
        Cost::of(&mut client, [warmup, duration], std::slice::from_ref(server))
    }

    /// redis-benchmark takes only a number of commands, so the warm-up finds the rate first.
    fn turns_in(&self, duration: Duration, load: Load, server: &Server) -> Result<u32> {
        let mut turns = 8;
        loop {
            let start = Instant::now();
            self.run(load, turns, server)?;
            let took = start.elapsed();
            if took >= WARMUP / 2 {
                return Ok((duration * turns).as_micros().div_ceil(took.as_micros()).try_into()?);
            }
            turns *= 3;
        }
    }

    /// Fills the pipeline of each connection `turns` times.
    fn run(&self, load: Load, turns: u32, server: &Server) -> Result<Cost> {
        let mut command = pinned(self.cpu, &self.benchmark);
        command.args(["-h", "127.0.0.1", "-p", &self.port, "-r", &self.keys.to_string(), "--csv"]);
        command.args(["-c", &load.connections.to_string(), "-P", &load.depth.to_string()]);
        command.args(["-n", &(turns * load.connections * load.depth).to_string()]);
        command.args(words(load).context("the protocol has no such command")?);
        let before = self.usage(server)?;
        let printed = output(&mut command)?;
        let after = self.usage(server)?;
        let rate = redis_rate(&printed).context(format!("redis-benchmark printed: {printed}"))?;
        let operations = f64::from(turns) * f64::from(load.connections * load.depth * load.batch);
        let server_us = (after.0 - before.0) * 1e6 / operations;
        let mut cost = Cost::new(rate * f64::from(load.batch), server_us);
        cost.usage.client_us = f64::NAN;
        Ok(Cost { flushes: self.rewrites_log.then_some(after.1 - before.1), ..cost })
    }

    /// The server's seconds of processor time so far, and the rewrites that it has begun.
    fn usage(&self, server: &Server) -> Result<(f64, f64)> {
        if !self.rewrites_log {
            return Ok((processor_time(server.id())?.as_secs_f64(), 0.0));
        }
        let mut stream = connect(&self.port)?;
        stream.write_all(b"INFO persistence\r\nQUIT\r\n")?;
        let info = std::io::read_to_string(stream)?;
        let rewrites = info.lines().find_map(|line| line.strip_prefix("aof_rewrites:"));
        // This time includes the children, but has steps of 10 ms.
        Ok((server.processor_seconds()?, rewrites.context("INFO has no aof_rewrites")?.parse()?))
    }
}

/// The rate in redis-benchmark's CSV: the second field of the last line.
fn redis_rate(printed: &str) -> Option<f64> {
    printed.lines().last()?.split(',').nth(1)?.trim_matches('"').parse().ok()
}

/// The command of a load. redis-benchmark replaces each `__rand_int__` with another number.
fn words(load: Load) -> Option<Vec<String>> {
    let name = match (load.operation, load.batch) {
        (Operation::Get, 1) => "GET",
        (Operation::Get, _) => "MGET",
        (Operation::Put, 1) => "SET",
        (Operation::Put, _) => "MSET",
        (Operation::Transfer | Operation::Mixed | Operation::Scan, _) => return None,
    };
    let mut words = vec![name.to_owned()];
    for _ in 0..load.batch {
        words.push(format!("{KEY_PREFIX}__rand_int__"));
        words.extend((load.operation == Operation::Put).then(|| random_letters(VALUE_BYTES)));
    }
    Some(words)
}

fn random_letters(count: usize) -> String {
    std::iter::repeat_with(fastrand::alphanumeric).take(count).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_is_one_command() {
        let put = words(Load { batch: 2, ..Load::batched(Operation::Put) }).unwrap();
        assert_eq!(put[0], "MSET");
        assert_eq!(put[1..].iter().map(String::len).collect::<Vec<_>>(), [20, 100, 20, 100]);
        let get = words(Load::single(Operation::Get, 4, 64)).unwrap();
        assert_eq!(get, ["GET", "user0000__rand_int__"]);
    }

    #[test]
    fn rates_are_found_in_what_the_clients_print() {
        let csv = "\"test\",\"rps\",\"avg_latency_ms\"\n\"SET\",\"62500.00\",\"0.5\"\n";
        assert_eq!(redis_rate(csv), Some(62500.0));
        assert_eq!(redis_rate("nothing"), None);
    }
}
