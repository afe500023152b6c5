//! A client that sends single puts to Valkey in the way that `pinion bench raw` sends them to us.
//!
//! redis-benchmark has no open loop, no warm-up and no fixed duration. This client has the options,
//! the schedule and the output of `pinion bench raw`. In an open loop, latency counts from the time
//! at which a put was due. The puts of a connection that are due together share one write.

use anyhow::{Result, ensure};
use clap::Args;
use hdrhistogram::Histogram;
use rustix::buffer::spare_capacity;
use rustix::event::epoll::{self, EventData, EventFlags};
use rustix::io::Errno;
use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create,
    timerfd_settime,
};
use serde_json::{Value, json};
use std::collections::VecDeque;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::num::NonZeroU32;
use std::os::fd::OwnedFd;
use std::time::{Duration, Instant};

/// The puts that are due within one tick are sent together, as in `pinion bench`.
const TICK_NS: u32 = 100_000;
const SILENCE_MAX: Timespec = Timespec { tv_sec: 10, tv_nsec: 0 };
/// A command up to the digits of its key. Keys have 20 bytes, as in `pinion bench`.
const BEFORE_KEY: &str = "*3\r\n$3\r\nSET\r\n$20\r\nuser";
const KEY_DIGITS: usize = 16;
const VALUE_BYTES: usize = 100;
/// The bytes of a whole command.
pub(crate) const COMMAND_BYTES: usize =
    BEFORE_KEY.len() + KEY_DIGITS + "\r\n$100\r\n".len() + VALUE_BYTES + "\r\n".len();
pub(crate) const REPLY: &[u8] = b"+OK\r\n";
/// Marks the events of the timer. The events of a connection carry its index.
const TIMER: u64 = u64::MAX;

/// The load that the client makes.
#[derive(Args)]
pub(crate) struct ClientArguments {
    /// The address of the server
    #[arg(long)]
    connect: String,
    /// How many connections
    #[arg(long)]
    connections: NonZeroU32,
    /// How many puts each connection may have outstanding
    #[arg(long, default_value = "1")]
    depth: NonZeroU32,
    /// Puts a second. Without it, each reply is followed by the next put
    #[arg(long)]
    rate: Option<NonZeroU32>,
    /// Different keys
    #[arg(long, default_value_t = 100_000)]
    records: u64,
    /// How long to run before measuring
    #[arg(long, default_value_t = 0)]
    warmup_ms: u64,
    /// How long to measure
    #[arg(long)]
    duration_ms: u64,
}

/// Makes the puts, and prints their figures as one line of JSON.
pub(crate) fn run(arguments: &ClientArguments) -> Result<()> {
    println!("{}", LoadGenerator::connect(arguments)?.measure()?);
    Ok(())
}

/// All times count from `start`.
struct LoadGenerator<'a> {
    arguments: &'a ClientArguments,
    epoll: OwnedFd,
    timer: OwnedFd,
    /// The time to which the timer was last set.
    alarm: Duration,
    connections: Vec<Connection>,
    /// The index of a connection, once for each further put that it may send.
    free: VecDeque<usize>,
    command: Vec<u8>,
    /// The commands that are gathered for one connection.
    unsent: Vec<u8>,
    random: fastrand::Rng,
    sent_count: u32,
    latencies_ns: Histogram<u64>,
    /// The end of the warm-up.
    begin: Duration,
    end: Duration,
    start: Instant,
}

struct Connection {
    /// It may block: it is only read when it is ready, and the replies fit in its buffer.
    stream: TcpStream,
    /// When each outstanding put was due.
    due: VecDeque<Duration>,
    /// The bytes of an incomplete reply that have arrived.
    partial_bytes: usize,
}

impl<'a> LoadGenerator<'a> {
    fn connect(arguments: &'a ClientArguments) -> Result<Self> {
        ensure!(arguments.records > 0, "there is at least one record");
        let epoll = epoll::create(epoll::CreateFlags::CLOEXEC)?;
        // Unlike the timeout of epoll, a timerfd has no slack. With `ET` it needs no read.
        let timer = timerfd_create(TimerfdClockId::Monotonic, TimerfdFlags::CLOEXEC)?;
        epoll::add(&epoll, &timer, EventData::new_u64(TIMER), EventFlags::IN | EventFlags::ET)?;
        let mut connections = Vec::new();
        for index in 0..arguments.connections.get() {
            let stream = TcpStream::connect(&arguments.connect)?;
            stream.set_nodelay(true)?;
            epoll::add(&epoll, &stream, EventData::new_u64(index.into()), EventFlags::IN)?;
            connections.push(Connection { stream, due: VecDeque::new(), partial_bytes: 0 });
        }
        let (key, value) = ("0".repeat(KEY_DIGITS), "v".repeat(VALUE_BYTES));
        Ok(Self {
            arguments,
            epoll,
            timer,
            alarm: Duration::ZERO,
            free: (0..arguments.depth.get()).flat_map(|_| 0..connections.len()).collect(),
            connections,
            command: format!("{BEFORE_KEY}{key}\r\n${VALUE_BYTES}\r\n{value}\r\n").into_bytes(),
            unsent: Vec::new(),
            random: fastrand::Rng::with_seed(1),
            sent_count: 0,
            latencies_ns: Histogram::new(3)?,
            begin: Duration::from_millis(arguments.warmup_ms),
            end: Duration::from_millis(arguments.warmup_ms + arguments.duration_ms),
            start: Instant::now(),
        })
    }

    fn measure(mut self) -> Result<Value> {
        let free_max = self.free.len();
        let mut events = Vec::with_capacity(self.connections.len() + 1);
        while self.send_due()? || self.free.len() < free_max {
            match epoll::wait(&self.epoll, spare_capacity(&mut events), Some(&SILENCE_MAX)) {
                Err(Errno::INTR) => continue,
                count => ensure!(count? > 0, "Redis does not answer"),
            }
            for index in events.drain(..).map(|event| event.data.u64()) {
                if index != TIMER {
                    self.receive(usize::try_from(index)?)?;
                }
                self.send_due()?;
            }
        }
        let seconds = self.start.elapsed().saturating_sub(self.begin).as_secs_f64();
        let count = u32::try_from(self.latencies_ns.len())?;
        let us = |quantile| {
            Duration::from_nanos(self.latencies_ns.value_at_quantile(quantile)).as_secs_f64() * 1e6
        };
        Ok(json!({
            "operations": count,
            "operations_per_second": f64::from(count) / seconds,
            "latency_us": { "update": { "p50": us(0.5), "p99": us(0.99), "p99.9": us(0.999) } },
        }))
    }

    /// Sends the puts that are due and have a connection. Returns whether more puts may follow.
    fn send_due(&mut self) -> Result<bool> {
        while let Some(&index) = self.free.front() {
            let has_more = self.gather(index)?;
            let is_waiting = self.unsent.is_empty();
            self.connections[index].stream.write_all(&self.unsent)?;
            self.unsent.clear();
            if is_waiting || !has_more {
                return Ok(has_more);
            }
        }
        Ok(true)
    }

    /// Gathers the due puts while this connection is the next free one. Returns whether more puts
    /// may follow.
    fn gather(&mut self, index: usize) -> Result<bool> {
        while self.free.front() == Some(&index) {
            let now = self.start.elapsed();
            let (due, tick) =
                self.arguments.rate.map_or((now, now), |rate| schedule(self.sent_count, rate));
            if due >= self.end {
                return Ok(false);
            }
            if now < tick {
                if std::mem::replace(&mut self.alarm, tick) != tick {
                    let it_value = tick.saturating_sub(now).try_into()?;
                    let once = Itimerspec { it_interval: Timespec::default(), it_value };
                    timerfd_settime(&self.timer, TimerfdTimerFlags::empty(), &once)?;
                }
                break;
            }
            let record = self.random.u64(..self.arguments.records);
            write!(&mut self.command[BEFORE_KEY.len()..], "{record:0KEY_DIGITS$}")?;
            self.unsent.extend_from_slice(&self.command);
            self.connections[index].due.push_back(due);
            self.free.pop_front();
            self.sent_count += 1;
        }
        Ok(true)
    }

    fn receive(&mut self, index: usize) -> Result<()> {
        let connection = &mut self.connections[index];
        let mut buffer = [0; 4096];
        let size = connection.stream.read(&mut buffer)?;
        ensure!(size > 0, "Redis closed the connection");
        let count = count_replies(&buffer[..size], &mut connection.partial_bytes)?;
        ensure!(count <= connection.due.len(), "Redis sent more replies than it got puts");
        let done = self.start.elapsed();
        for due in connection.due.drain(..count) {
            if done >= self.begin {
                self.latencies_ns.record(done.saturating_sub(due).as_nanos().try_into()?)?;
            }
            self.free.push_back(index);
        }
        Ok(())
    }
}

/// When the put with this number is due, and the tick at which the client sends it.
fn schedule(number: u32, rate: NonZeroU32) -> (Duration, Duration) {
    let due = Duration::from_secs(number.into()) / rate.get();
    (due, due + Duration::new(0, TICK_NS - due.subsec_nanos() % TICK_NS))
}

/// How many replies these bytes complete. Fails on any reply but [`REPLY`].
fn count_replies(bytes: &[u8], partial_bytes: &mut usize) -> Result<usize> {
    let is_ok =
        bytes.iter().zip(*partial_bytes..).all(|(byte, at)| *byte == REPLY[at % REPLY.len()]);
    ensure!(is_ok, "Redis replied: {}", String::from_utf8_lossy(bytes));
    let size = *partial_bytes + bytes.len();
    *partial_bytes = size % REPLY.len();
    Ok(size / REPLY.len())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpListener;

    /// Measures a server that stalls before its first reply. Also returns how many puts it got.
    fn measure(rate: u32, warmup_ms: u64, stall_ms: u64) -> (Value, u64) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let arguments = ClientArguments {
            connect: listener.local_addr().unwrap().to_string(),
            connections: NonZeroU32::MIN,
            depth: NonZeroU32::MIN,
            rate: NonZeroU32::new(rate),
            records: 1,
            warmup_ms,
            duration_ms: 50,
        };
        let server = std::thread::spawn(move || {
            let mut stream = listener.accept().unwrap().0;
            let mut command = [0; COMMAND_BYTES];
            let mut count = 0;
            while stream.read_exact(&mut command).is_ok() {
                let start = b"*3\r\n$3\r\nSET\r\n$20\r\nuser0000000000000000\r\n$100\r\n";
                assert!(command.starts_with(start) && command.ends_with(b"\r\n"));
                if count == 0 {
                    std::thread::sleep(Duration::from_millis(stall_ms));
                }
                stream.write_all(REPLY).unwrap();
                count += 1;
            }
            count
        });
        let figures = LoadGenerator::connect(&arguments).unwrap().measure().unwrap();
        (figures, server.join().unwrap())
    }

    #[test]
    fn a_stall_counts_for_every_put_that_it_delays() {
        let (figures, count) = measure(1000, 0, 100);
        assert_eq!((figures["operations"].as_u64(), count), (Some(50), 50));
        assert!(figures["latency_us"]["update"]["p50"].as_f64().unwrap() > 70_000.0, "{figures}");
    }

    #[test]
    fn a_closed_loop_waits_for_the_reply() {
        assert!(measure(0, 0, 100).1 <= 1);
    }

    #[test]
    fn the_warm_up_does_not_count() {
        let (figures, count) = measure(100, 500, 0);
        assert_eq!(count, 55);
        assert!((5..55).contains(&figures["operations"].as_u64().unwrap()), "{figures}");
    }

    #[test]
    fn a_put_is_sent_at_the_tick_after_it_is_due() {
        let times = [0, 1, 2, 18_000].map(|number| schedule(number, 18_000.try_into().unwrap()));
        let times_us = times.map(|(due, tick)| (due.as_micros(), tick.as_micros()));
        assert_eq!(times_us, [(0, 100), (55, 100), (111, 200), (1_000_000, 1_000_100)]);
    }

    #[test]
    fn replies_may_arrive_in_parts_and_must_be_ok() {
        let mut partial_bytes = 0;
        assert_eq!(count_replies(b"+OK\r\n+O", &mut partial_bytes).unwrap(), 1);
        assert_eq!(count_replies(b"K\r\n+OK\r\n", &mut partial_bytes).unwrap(), 2);
        assert!(count_replies(b"-ERR\r\n", &mut partial_bytes).is_err());
    }
}
