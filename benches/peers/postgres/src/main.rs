//! Plays the operations of `pinion bench txn --print-operations` on PostgreSQL, in a closed loop.
//! Prints one line of JSON, with the names that `pinion bench` gives the same figures.
//!
//! The table `accounts (id, balance)` must have a row for each record. Transactions run at read
//! committed, and each prepared statement is a round trip.

use anyhow::{Context, Result, bail, ensure};
use clap::Parser;
use hdrhistogram::Histogram;
use serde_json::json;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use tokio_postgres::{Client, NoTls, Statement};

#[derive(Parser)]
#[command(about = "Plays the operations of `pinion bench txn --print-operations` on PostgreSQL")]
struct Arguments {
    /// The server, such as `host=127.0.0.1 port=5432 user=postgres`
    #[arg(long)]
    connect: String,
    /// The file with the operations
    #[arg(long)]
    operations: PathBuf,
    /// Clients, each with a connection and one operation under way
    #[arg(long, default_value_t = 64)]
    clients: usize,
    /// Milliseconds to run before measuring
    #[arg(long, default_value_t = 500)]
    warmup_ms: u64,
    /// Seconds to measure
    #[arg(long, default_value_t = 3)]
    seconds: u64,
}

#[derive(Clone, Copy)]
enum Operation {
    Transfer(i32, i32),
    Add(i32),
}

impl Operation {
    fn parse(line: &str) -> Result<Self> {
        Ok(match line.split(' ').collect::<Vec<_>>()[..] {
            ["transfer", from, to] => Self::Transfer(from.parse()?, to.parse()?),
            ["add", id] => Self::Add(id.parse()?),
            _ => bail!("only transfers and additions can be played"),
        })
    }
}

/// The operations, which all clients take in their order.
struct Sequence {
    operations: Vec<Operation>,
    taken: AtomicUsize,
}

/// A connection with its prepared statements.
struct Session {
    client: Client,
    lock: Statement,
    add: Statement,
}

impl Session {
    async fn connect(server: &str) -> Result<Self> {
        let (client, connection) = tokio_postgres::connect(server, NoTls).await?;
        tokio::spawn(connection);
        let lock = "SELECT balance FROM accounts WHERE id IN ($1, $2) ORDER BY id FOR UPDATE";
        let add = "UPDATE accounts SET balance = balance + $2 WHERE id = $1";
        Ok(Self { lock: client.prepare(lock).await?, add: client.prepare(add).await?, client })
    }

    async fn add(&self, id: i32, amount: i64) -> Result<()> {
        let changed = self.client.execute(&self.add, &[&id, &amount]).await?;
        ensure!(changed == 1, "there is no account {id}");
        Ok(())
    }

    async fn play(&self, operation: Operation) -> Result<()> {
        match operation {
            Operation::Add(id) => self.add(id, 1).await,
            Operation::Transfer(from, to) => {
                self.client.batch_execute("BEGIN").await?;
                self.client.query(&self.lock, &[&from, &to]).await?;
                self.add(from, -1).await?;
                self.add(to, 1).await?;
                Ok(self.client.batch_execute("COMMIT").await?)
            }
        }
    }

    /// Plays until `end`. Returns the latencies, in nanoseconds, of what was done after `begin`.
    async fn run(self, all: Arc<Sequence>, begin: Instant, end: Instant) -> Result<Histogram<u64>> {
        let mut latencies = Histogram::new(3)?;
        let mut sent = Instant::now();
        while sent < end {
            let next = all.operations.get(all.taken.fetch_add(1, Ordering::Relaxed));
            self.play(*next.context("the operations are used up")?).await?;
            let done = Instant::now();
            if done >= begin {
                latencies.record(u64::try_from((done - sent).as_nanos())?)?;
            }
            sent = done;
        }
        Ok(latencies)
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let arguments = Arguments::parse();
    let text = std::fs::read_to_string(&arguments.operations)
        .with_context(|| arguments.operations.display().to_string())?;
    let operations = text.lines().map(|line| Operation::parse(line).context(line.to_owned()));
    let operations = operations.collect::<Result<_>>()?;
    let sequence = Arc::new(Sequence { operations, taken: AtomicUsize::new(0) });
    let mut sessions = Vec::new();
    for _ in 0..arguments.clients {
        sessions.push(Session::connect(&arguments.connect).await?);
    }
    let begin = Instant::now() + Duration::from_millis(arguments.warmup_ms);
    let end = begin + Duration::from_secs(arguments.seconds);
    let start = |session: Session| tokio::spawn(session.run(sequence.clone(), begin, end));
    let clients: Vec<_> = sessions.into_iter().map(start).collect();
    let mut latencies = Histogram::<u64>::new(3)?;
    for client in clients {
        latencies.add(client.await??)?;
    }
    let figures = json!({
        "operations": latencies.len(),
        "operations_per_second": latencies.len() as f64 / begin.elapsed().as_secs_f64(),
        "errors": 0,
        "latency_us": { "all": { "p99": latencies.value_at_quantile(0.99) as f64 / 1000.0 } },
    });
    println!("{figures}");
    Ok(())
}
