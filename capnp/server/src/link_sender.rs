//! The sending end of a link.
//!
//! Messages gather, and when the link's task runs, everything that has gathered goes as one call,
//! without waiting for the answers to earlier ones. The task connects when there is something to
//! send. Invariants:
//! - Sending never waits and never fails: a message that does not fit is dropped, and whoever leads
//!   the region is told that its peer is unreachable. Consensus sends again.
//! - What waits and what is under way is bounded by [`LinkLimits`] and by the core's budget.
//! - While the link is down, nothing is kept: it would be stale when the other store is back.
//! - `lost` is called by the task and with nothing borrowed, never from within
//!   [`LinkSender::send`]: the caller may be in the midst of what its peer wants done. Losses of
//!   one iteration are told once for each peer.
//! - Snapshots have a connection of their own, so that they hold up no messages.

mod budget;
mod limits;
mod queue;
mod stream;

pub use budget::LinkBudget;
pub use limits::LinkLimits;

use crate::link::{Link, LinkClient, Liveness, RegionMessage};
use budget::Account;
use futures_util::FutureExt as _;
use futures_util::future;
use pinion_capnp::dial::Connecting;
use pinion_capnp::interface::Method;
use pinion_capnp::{ClientError, LinkHello};
use pinion_runtime::{Instant, now, random_u64, sleep, spawn};
use pinion_security::Credentials;
use pinion_types::{PeerId, RegionId};
use queue::{Batch, Queue, Receiver};
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::pin::pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use stream::{End, Stream};

/// What has happened on a link.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LinkStatistics {
    /// Messages sent off.
    pub messages: u64,
    /// Calls that carried them.
    pub batches: u64,
    /// Bytes of them, roughly.
    pub bytes: u64,
    /// Connections opened for messages.
    pub connections: u64,
    /// Connections, or attempts at one, that failed.
    pub failures: u64,
    /// Messages that were dropped before they were sent.
    pub dropped: u64,
    /// Messages that were sent and perhaps not taken, because the connection failed or the call was
    /// refused.
    pub lost: u64,
    /// Bytes of messages that wait now.
    pub waiting_bytes: usize,
}

/// Sends to one core of another store. Clones share it. When the last one is dropped the link is
/// closed, and what it still had to send is forgotten.
#[derive(Clone)]
pub struct LinkSender(Rc<Handle>);

struct Handle(Rc<Shared>);

impl Drop for Handle {
    fn drop(&mut self) {
        let mut state = self.0.state.borrow_mut();
        state.ending = true;
        state.wake();
    }
}

/// What the users of a link and its task share.
struct Shared {
    hello: LinkHello,
    address: Box<dyn Fn() -> Option<SocketAddr>>,
    limits: LinkLimits,
    tell_lost: Box<dyn Fn(RegionId, PeerId)>,
    credentials: RefCell<Credentials>,
    state: RefCell<State>,
    /// The connection for everything but messages.
    second: RefCell<Option<(LinkClient, Instant)>>,
    /// The task that opens it. It outlives callers who have less time than connecting takes.
    opening: RefCell<Option<future::Shared<Connecting<'static, LinkClient>>>>,
    /// Opens the connections, in place of `address` and `credentials`.
    dialer: OnceCell<Box<Dialer>>,
    /// Counts the calls of [`LinkSender::reconnect`].
    route: Cell<u64>,
}

type Dialer = dyn Fn(LinkHello) -> Connecting<'static, LinkClient>;

#[derive(Default)]
struct State {
    queue: Queue,
    /// Bytes of the messages that are sent and not yet acknowledged.
    in_flight_bytes: usize,
    account: Account,
    /// The store heartbeat that the next frame carries.
    liveness: Option<Liveness>,
    /// After a failure, for a pause: nothing is taken.
    is_down: bool,
    /// The other store has restarted or moved since the last attempt to connect began.
    may_be_back: bool,
    /// The last user is gone.
    ending: bool,
    task: Option<Waker>,
    /// Whose messages were lost since this was last told; as many as there are peers at most.
    lost: BTreeSet<Receiver>,
    statistics: LinkStatistics,
    error: Option<ClientError>,
}

impl State {
    fn held_bytes(&self) -> usize {
        self.queue.bytes() + self.in_flight_bytes
    }

    fn update_account(&self) {
        self.account.hold(self.held_bytes());
    }

    fn wake(&mut self) {
        if let Some(task) = self.task.take() {
            task.wake();
        }
    }
}

impl LinkSender {
    /// A link to the store that `hello` names. It connects to what `address` says at that time,
    /// when there is something to send. `lost` is told of peers to whom a message was lost.
    pub fn new(
        hello: LinkHello,
        address: impl Fn() -> Option<SocketAddr> + 'static,
        limits: LinkLimits,
        lost: impl Fn(RegionId, PeerId) + 'static,
    ) -> Self {
        let shared = Rc::new(Shared {
            hello,
            address: Box::new(address),
            limits,
            tell_lost: Box::new(lost),
            credentials: RefCell::default(),
            state: RefCell::default(),
            second: RefCell::new(None),
            opening: RefCell::default(),
            dialer: OnceCell::new(),
            route: Cell::new(0),
        });
        spawn(run(shared.clone()));
        Self(Rc::new(Handle(shared)))
    }

    /// Connects with these credentials.
    #[must_use]
    pub fn with_credentials(self, credentials: Credentials) -> Self {
        self.0.0.credentials.replace(credentials);
        self
    }

    /// Lets `dialer` open the connections. It must bound the time.
    #[must_use]
    pub fn with_dialer(
        self,
        dialer: impl Fn(LinkHello) -> Connecting<'static, LinkClient> + 'static,
    ) -> Self {
        self.0.0.dialer.get_or_init(|| Box::new(dialer));
        self
    }

    /// Ends the connections, and what is under way on them: the store is reached by another route.
    pub fn reconnect(&self) {
        self.0.0.route.update(|route| route + 1);
        self.0.0.opening.take();
        self.0.0.give_up_second();
        self.reset_backoff();
    }

    /// Shares a budget with other links.
    #[must_use]
    pub fn with_budget(self, budget: &LinkBudget) -> Self {
        self.0.0.state.borrow_mut().account = budget.join();
        self
    }

    /// Lets a few urgent messages wait for each of so many regions, even if they exceed
    /// [`LinkLimits::urgent_bytes_max`].
    pub fn reserve_for_regions(&self, regions: usize) {
        self.0.0.state.borrow_mut().queue.regions = regions;
    }

    /// Sends a store heartbeat. It is dropped if the link is down.
    pub fn send_liveness(&self, liveness: Liveness) {
        let mut state = self.0.0.state.borrow_mut();
        if !state.is_down {
            state.liveness = Some(liveness);
            state.wake();
        }
    }

    /// Sends a message, or drops it when the queue is full or the link is down. Never waits.
    ///
    /// # Panics
    /// When the message is of a peer to itself or to its own storage: such a one is never sent.
    pub fn send(&self, message: RegionMessage) {
        let shared = &self.0.0;
        assert!(
            message.gone || !message.message.is_local(),
            "what a peer says to itself is never sent"
        );
        let mut state = shared.state.borrow_mut();
        let refused = if state.is_down {
            Err(queue::receiver(&message))
        } else {
            state.queue.is_over_budget = !state.account.allows_more_than(state.held_bytes());
            state.queue.push(message, &shared.limits)
        };
        state.update_account();
        if let Err(receiver) = refused {
            state.lost.insert(receiver);
            state.statistics.dropped += 1;
        }
        state.wake();
    }

    /// Ends the current pause and resets the backoff. Call it when the other store has restarted or
    /// has a new address.
    pub fn reset_backoff(&self) {
        let mut state = self.0.0.state.borrow_mut();
        state.may_be_back = true;
        state.wake();
    }

    /// Makes a call, on a connection apart from that of the messages. Several may be under way.
    pub async fn ask<C: Method<Link>>(&self, call: &C) -> Result<C::Answer, ClientError> {
        self.0.0.ask(call).await
    }

    /// What has happened so far.
    pub fn statistics(&self) -> LinkStatistics {
        let state = self.0.0.state.borrow();
        LinkStatistics { waiting_bytes: state.queue.bytes(), ..state.statistics }
    }

    /// What last went wrong, if anything has.
    pub fn last_error(&self) -> Option<ClientError> {
        self.0.0.state.borrow().error.clone()
    }
}

/// The link's task: waits for messages, connects, sends until the connection ends, rests after a
/// failure.
async fn run(shared: Rc<Shared>) {
    let mut pause = shared.limits.backoff_min;
    while shared
        .attend(|_| if shared.has_messages() { Poll::Ready(()) } else { Poll::Pending })
        .await
        .is_some()
    {
        if std::mem::take(&mut shared.state.borrow_mut().may_be_back) {
            pause = shared.limits.backoff_min;
        }
        let route = shared.route.get();
        let is_rerouted = || shared.route.get() != route;
        let mut opening = pin!(shared.open());
        let opened = shared.attend(|context| match is_rerouted() {
            true => Poll::Ready(Err(rerouted())),
            false => opening.as_mut().poll(context),
        });
        let Some(opened) = opened.await else { return };
        let end = match opened {
            Err(error) => End::Failed { was_useful: false, error },
            Ok(client) => {
                shared.state.borrow_mut().statistics.connections += 1;
                let mut stream = Stream::new(&shared, client);
                let end = shared.attend(|context| match is_rerouted() {
                    true => Poll::Ready(stream.end(rerouted())),
                    false => stream.poll(context),
                });
                let Some(end) = end.await else { return };
                end
            }
        };
        let End::Failed { was_useful, error } = end else { continue };
        shared.give_up_second();
        if was_useful {
            pause = shared.limits.backoff_min;
        }
        shared.go_down(error);
        let mut rest = pin!(sleep(jittered(pause)));
        let resting = shared.attend(|context| match shared.state.borrow().may_be_back {
            true => Poll::Ready(()),
            false => rest.as_mut().poll(context),
        });
        if resting.await.is_none() {
            return;
        }
        shared.state.borrow_mut().is_down = false;
        pause = (pause * 2).min(shared.limits.backoff_max);
    }
}

fn rerouted() -> ClientError {
    ClientError::Closed("the store is reached by another route now".to_owned())
}

/// Between half of a pause and the whole: stores that lost the same one must not come back to it
/// all at once.
fn jittered(pause: Duration) -> Duration {
    let half = pause / 2;
    let nanos = u64::try_from(half.as_nanos()).unwrap_or(u64::MAX);
    half + Duration::from_nanos(random_u64() % nanos.max(1))
}

impl Shared {
    /// What `step` comes to, which is tried whenever the task is woken; `None` when the last user
    /// is gone. Tells of losses meanwhile.
    async fn attend<T>(&self, mut step: impl FnMut(&mut Context<'_>) -> Poll<T>) -> Option<T> {
        std::future::poll_fn(|context| {
            let lost = {
                let mut state = self.state.borrow_mut();
                if state.ending {
                    return Poll::Ready(None);
                }
                state.task = Some(context.waker().clone());
                std::mem::take(&mut state.lost)
            };
            for (region, peer) in lost {
                (self.tell_lost)(region, peer);
            }
            step(context).map(Some)
        })
        .await
    }

    fn has_messages(&self) -> bool {
        let state = self.state.borrow();
        !state.queue.is_empty() || state.liveness.is_some()
    }

    async fn open(&self) -> Result<LinkClient, ClientError> {
        if let Some(dialer) = self.dialer.get() {
            return dialer(self.hello.clone()).await;
        }
        let Some(address) = (self.address)() else {
            return Err(ClientError::Closed(format!(
                "no address of store {} is known",
                self.hello.to
            )));
        };
        let credentials = self.credentials.borrow().clone();
        let connect = LinkClient::connect_with(address, &self.hello, &credentials);
        within(self.limits.connect_timeout, connect).await
    }

    /// Takes nothing from now on, and drops what waits.
    fn go_down(&self, error: ClientError) {
        let mut state = self.state.borrow_mut();
        let waiting = state.queue.clear();
        state.in_flight_bytes = 0;
        state.update_account();
        state.statistics.dropped += waiting.len() as u64;
        state.statistics.failures += 1;
        state.lost.extend(waiting);
        state.is_down = true;
        state.liveness = None;
        state.error = Some(error);
    }

    /// What goes as one call, of the queues that may send.
    fn take(&self, may_send_urgent: bool, may_send_large: bool) -> Batch {
        let mut state = self.state.borrow_mut();
        let has_budget = state.account.allows_more_than(state.in_flight_bytes);
        state.queue.take(may_send_urgent, may_send_large && has_budget, &self.limits)
    }

    fn note_in_flight(&self, bytes: usize) {
        let mut state = self.state.borrow_mut();
        state.in_flight_bytes = bytes;
        state.update_account();
    }

    /// Whether there are messages, all of which may wait a little for others.
    fn may_wait(&self) -> bool {
        self.state.borrow().queue.may_wait()
    }

    fn count_sent(&self, messages: usize, bytes: usize) {
        self.close_idle_second();
        let statistics = &mut self.state.borrow_mut().statistics;
        statistics.messages += messages as u64;
        statistics.batches += 1;
        statistics.bytes += bytes as u64;
    }

    /// Counts messages that were sent as lost.
    fn lose(&self, receivers: Vec<Receiver>) {
        let mut state = self.state.borrow_mut();
        state.statistics.lost += receivers.len() as u64;
        state.lost.extend(receivers);
        // Another iteration tells of them.
        state.wake();
    }

    fn note(&self, error: ClientError) {
        self.state.borrow_mut().error = Some(error);
    }

    /// Makes a call on the second connection, which is opened when it is not there.
    async fn ask<C: Method<Link>>(self: &Rc<Self>, call: &C) -> Result<C::Answer, ClientError> {
        let client = self.second().await?;
        let outcome = within(self.limits.call_timeout, client.ask(call)).await;
        let mut second = self.second.borrow_mut();
        if matches!(outcome, Err(ClientError::TimedOut(_))) {
            // The other end may be gone without a word; whoever else is waiting on this connection
            // finds out by itself.
            second.take();
        } else if let Some((_, used)) = &mut *second {
            *used = now();
        }
        outcome
    }

    /// Ends the second connection, and the calls on it: what has ended the first may have silenced
    /// it, and nothing but the calls' long timeout would tell. A snapshot goes on where it was.
    fn give_up_second(&self) {
        if let Some((client, _)) = self.second.borrow_mut().take() {
            client.abort();
        }
    }

    /// Frees the sockets of a second connection that no later call would use.
    fn close_idle_second(&self) {
        self.second.borrow_mut().take_if(|(client, used)| {
            !client.is_shared() && used.elapsed() >= self.limits.silence_max
        });
    }

    /// The second connection, or a new one where it was idle for as long as silence may last:
    /// whatever is between the stores may have forgotten an idle connection, or its other end may
    /// be gone, without a word to this one.
    async fn second(self: &Rc<Self>) -> Result<LinkClient, ClientError> {
        let open = self.second.borrow().clone();
        let may_serve = |client: &LinkClient, used: Instant| {
            !client.is_closed() && used.elapsed() < self.limits.silence_max
        };
        if let Some((client, _)) = open.filter(|(client, used)| may_serve(client, *used)) {
            return Ok(client);
        }
        let begin = || spawn(self.clone().open_second(self.route.get())).boxed_local().shared();
        let opening = self.opening.borrow_mut().get_or_insert_with(begin).clone();
        opening.await
    }

    async fn open_second(self: Rc<Self>, route: u64) -> Result<LinkClient, ClientError> {
        let opened = self.open().await;
        if self.route.get() == route {
            self.opening.take();
            *self.second.borrow_mut() = opened.clone().ok().map(|client| (client, now()));
        }
        opened
    }
}

/// What the future comes to, or `TimedOut`.
async fn within<T>(
    timeout: Duration,
    future: impl Future<Output = Result<T, ClientError>>,
) -> Result<T, ClientError> {
    let outcome = pinion_runtime::time::timeout(timeout, future).await;
    outcome.unwrap_or(Err(ClientError::TimedOut(timeout)))
}
