//! Who is at the other end of a connection, and how much it has called.
//!
//! Cost: the connection adds its calls and bytes once in each iteration. No timer runs, because a
//! rate is calculated for the time at which it is read.
//!
//! A moving average would never reach 0, and would be too low for a new connection. A name is
//! escaped once when it arrives, and not refused, so that no client fails because of a label.

use pinion_capnp::admin::{ClientInfo, client_name};
use pinion_capnp::generated::pinion_capnp::pinion::describe_params;
use pinion_runtime::Instant;
use pinion_security::{Rights, Session};
use pinion_types::{CoreId, StoreId};
use std::cell::{Cell, RefCell};
use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;

/// A period lasts 2^30 ns, which is about a second.
const PERIOD_BITS: u32 = 30;
/// Rates cover the present period and the three before it.
const PERIODS: usize = 4;
/// Rates cover at least this time, or the first call of a connection would look like a flood.
const WINDOW_MIN: Duration = Duration::from_secs(1);

/// The peer of a connection.
#[derive(Debug, Default)]
pub struct Caller {
    id: Cell<CallerId>,
    names: RefCell<Option<Box<Names>>>,
    store: Cell<StoreId>,
    wants_low: Cell<bool>,
    is_limited_to_low: Cell<bool>,
    delayed: Cell<u64>,
    refused: Cell<u64>,
}

/// Names a connection within its store. The default names none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CallerId {
    /// The connection's number in its core's pool.
    pub number: u64,
    /// Its core, if that is not the one that has this id.
    pub core: Option<CoreId>,
}

/// These are boxed because each call context has a caller, and most have no connection.
#[derive(Debug, Default)]
struct Names {
    address: Option<SocketAddr>,
    user: String,
    name: String,
}

impl Caller {
    /// Whether the peer has asked for a low priority, or its user is limited to one.
    #[inline]
    pub fn is_low_priority(&self) -> bool {
        self.wants_low.get() || self.is_limited_to_low.get()
    }

    /// Notes whether the peer's user is limited to a low priority.
    #[inline]
    pub fn set_limited_to_low(&self, is_limited: bool) {
        self.is_limited_to_low.set(is_limited);
    }

    /// Counts calls that the user's limit has delayed.
    pub fn count_delayed(&self, calls: u64) {
        self.delayed.update(|delayed| delayed + calls);
    }

    /// Counts calls that the user's limit has refused.
    pub fn count_refused(&self, calls: u64) {
        self.refused.update(|refused| refused + calls);
    }

    /// The store at the other end. Without TLS this is only what the peer says.
    #[inline]
    pub fn store(&self) -> Option<StoreId> {
        Some(self.store.get()).filter(|store| *store != StoreId(0))
    }

    /// The connection that the context's calls have come from.
    #[inline]
    pub fn id(&self) -> CallerId {
        self.id.get()
    }

    /// Says which connection the context's calls have come from.
    #[inline]
    pub fn set_id(&self, id: CallerId) {
        self.id.set(id);
    }

    pub(super) fn connect(&self, address: Option<SocketAddr>, store: StoreId) {
        // A listener on `[::]` sees IPv4 peers as `::ffff:a.b.c.d`.
        let address = address.map(|it| SocketAddr::new(it.ip().to_canonical(), it.port()));
        self.names.replace(Some(Box::new(Names { address, ..Names::default() })));
        self.store.set(store);
    }

    /// Takes the user or the store from the session.
    pub(super) fn identify(&self, session: Option<&Session>) {
        let Some(session) = session else { return };
        match (&**session.rights(), &mut *self.names.borrow_mut()) {
            (Rights::Store(store), _) => self.store.set(*store),
            (Rights::Admin | Rights::User { .. }, Some(names)) => {
                let (_kind, user) = session.who().split_once(' ').unwrap_or_default();
                names.user = client_name(user.as_bytes());
            }
            _ => {}
        }
    }

    /// Notes that this store has opened a link.
    pub(super) fn mark_as_link(&self, store: StoreId) {
        self.store.set(store);
        self.describe(b"link", false);
    }

    /// Serves `Pinion.describe` for a peer with these rights.
    pub(super) fn read_description(
        &self,
        params: capnp::any_pointer::Reader<'_>,
        rights: &Rights,
    ) -> capnp::Result<()> {
        let params: describe_params::Reader<'_> = params.get_as()?;
        self.describe(params.get_name()?.as_bytes(), params.get_low_priority());
        if *rights == Rights::Unchecked && params.get_store_id() != 0 {
            self.store.set(StoreId(params.get_store_id()));
        }
        Ok(())
    }

    fn describe(&self, name: &[u8], wants_low: bool) {
        self.wants_low.set(wants_low);
        if let Some(names) = &mut *self.names.borrow_mut() {
            names.name = client_name(name);
        }
    }

    /// Shows `look` the address, the user and the name.
    pub(super) fn with_names<T>(
        &self,
        look: impl FnOnce(Option<SocketAddr>, &str, &str) -> T,
    ) -> T {
        match &*self.names.borrow() {
            Some(names) => look(names.address, &names.user, &names.name),
            None => look(None, "", ""),
        }
    }

    /// Fills in what the caller knows of its connection.
    pub(super) fn report(&self, info: &mut ClientInfo) {
        self.with_names(|address, user, name| {
            info.address = address.map_or_default(|it| it.to_string());
            user.clone_into(&mut info.user);
            name.clone_into(&mut info.name);
        });
        info.is_low_priority = self.is_low_priority();
        info.calls_delayed = self.delayed.get();
        info.calls_refused = self.refused.get();
    }
}

/// For the log: `10.0.0.7:51234, user app, name "importer"`.
impl fmt::Display for Caller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.with_names(|address, user, name| {
            match (self.store(), address) {
                (Some(store), Some(address)) => write!(f, "store {store} at {address}")?,
                (Some(store), None) => write!(f, "store {store}")?,
                (None, Some(address)) => write!(f, "{address}")?,
                (None, None) => f.write_str("an unknown address")?,
            }
            if !user.is_empty() {
                write!(f, ", user {user}")?;
            }
            if !name.is_empty() {
                write!(f, ", name \"{}\"", name.replace('"', "\\x22"))?;
            }
            Ok(())
        })
    }
}

/// Calls, and bytes in both directions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Counts {
    pub(super) calls: u64,
    pub(super) bytes: u64,
}

/// What a connection has carried, in all and lately.
#[derive(Default)]
pub(super) struct Meter {
    calls: Cell<u64>,
    bytes: Cell<u64>,
    /// The period of the last iteration, counted from the clock's start.
    period: Cell<u64>,
    /// The totals at the start of that period and of those before it, the latest first.
    starts: Cell<[Counts; PERIODS]>,
}

impl Meter {
    /// What is counted from here on belongs to the period of `now`.
    #[inline]
    pub(super) fn advance(&self, now: Instant) {
        let period = now.as_nanos() >> PERIOD_BITS;
        if period != self.period.get() {
            self.begin_period(period);
        }
    }

    #[cold]
    fn begin_period(&self, period: u64) {
        let passed = period.saturating_sub(self.period.replace(period));
        let passed = usize::try_from(passed).unwrap_or(PERIODS).min(PERIODS);
        let mut starts = [self.total(); PERIODS];
        starts[passed..].copy_from_slice(&self.starts.get()[..PERIODS - passed]);
        self.starts.set(starts);
    }

    #[inline]
    pub(super) fn add_calls(&self, calls: usize) {
        self.calls.update(|sum| sum + calls as u64);
    }

    #[inline]
    pub(super) fn add_bytes(&self, bytes: usize) {
        self.bytes.update(|sum| sum + bytes as u64);
    }

    /// Adds what another meter has counted, each part in its period.
    pub(super) fn add(&self, other: &Self, now: Instant) {
        self.advance(now);
        other.advance(now);
        self.calls.update(|sum| sum + other.calls.get());
        self.bytes.update(|sum| sum + other.bytes.get());
        let mut starts = self.starts.get();
        for (start, more) in starts.iter_mut().zip(other.starts.get()) {
            start.calls += more.calls;
            start.bytes += more.bytes;
        }
        self.starts.set(starts);
    }

    pub(super) fn total(&self) -> Counts {
        Counts { calls: self.calls.get(), bytes: self.bytes.get() }
    }

    /// The counts for each second, rounded up, of a connection of this age.
    pub(super) fn rates(&self, now: Instant, age: Duration) -> Counts {
        self.advance(now);
        let in_period = now.as_nanos() & ((1 << PERIOD_BITS) - 1);
        let window = Duration::from_nanos(in_period + ((PERIODS as u64 - 1) << PERIOD_BITS));
        let millis = u64::try_from(window.min(age).max(WINDOW_MIN).as_millis()).unwrap_or(1);
        let (total, before) = (self.total(), self.starts.get()[PERIODS - 1]);
        let rate = |count: u64| count.saturating_mul(1000).div_ceil(millis);
        Counts { calls: rate(total.calls - before.calls), bytes: rate(total.bytes - before.bytes) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_follow_a_connection_that_starts_and_goes_quiet() {
        const OPENED_MS: u64 = 77_700;
        let meter = Meter::default();
        let at = |age_ms: u64| Instant::from_nanos((OPENED_MS + age_ms) * 1_000_000);
        let rates = |age_ms| meter.rates(at(age_ms), Duration::from_millis(age_ms));
        for age_ms in (10..=10_000).step_by(10) {
            meter.advance(at(age_ms));
            meter.add_calls(5);
            meter.add_bytes(1000);
            let Counts { calls, bytes } = rates(age_ms);
            let expected = 500 * age_ms.min(1000) / 1000;
            assert!(calls.abs_diff(expected) <= 3, "{calls} calls a second at {age_ms} ms");
            assert!(bytes.abs_diff(200 * expected) <= 600, "{bytes} bytes at {age_ms} ms");
        }
        assert!((150..300).contains(&rates(12_000).calls));
        assert_eq!(rates(14_400), Counts::default());
        assert_eq!(rates(1_000_000), Counts::default());
        assert_eq!(meter.total(), Counts { calls: 5000, bytes: 1_000_000 });
    }

    #[test]
    fn a_name_cannot_end_its_quotes_or_its_line_in_the_log() {
        let caller = Caller::default();
        caller.connect("[::ffff:10.0.0.7]:9".parse().ok(), StoreId(0));
        caller.describe(b"a\", user b\n", false);
        assert_eq!(caller.to_string(), r#"10.0.0.7:9, name "a\x22, user b\x0a""#);
    }
}
