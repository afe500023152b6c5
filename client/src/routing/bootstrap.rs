//! The first connection of a client, to one of the addresses or names that it was given.
//!
//! The names that resolve promptly are tried in their order. Each later answer starts an attempt
//! beside those under way, so a slow or silent name delays no other.

use super::pool::{STEP_MAX, dial};
use super::seeds::LOOKUP_WAIT_MAX;
use super::{Dialer, Inner, Router, Seeds, StoreList};
use crate::{ClientError, Credentials, Error, Options};
use futures_util::future::{Either, select};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use pinion_runtime::time::timeout;
use pinion_runtime::{Instant, compiled_once, now};
use std::net::SocketAddr;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

/// While a lookup is under way, the addresses that have failed are tried again after this pause.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

impl Router {
    /// Connects to the first of these stores that can be reached. Each is tried once.
    pub(crate) async fn connect(
        addresses: &[SocketAddr],
        options: &Options,
        credentials: Credentials,
    ) -> Result<Self, Error> {
        let dialer = Dialer { credentials: credentials.routing(), ..Dialer::default() };
        Self::connect_to_first(addresses, Seeds::new(addresses), options, dialer).await
    }

    pub(super) async fn connect_to_first(
        addresses: &[SocketAddr],
        seeds: Seeds,
        options: &Options,
        dialer: Dialer,
    ) -> Result<Self, Error> {
        let mut last = ClientError::Closed("no address is given".to_owned());
        let mut other = None;
        for (index, address) in addresses.iter().enumerate() {
            // A store that is starting answers late. The client waits for it only if no other store
            // is left to ask.
            let is_last = addresses[index + 1..].iter().all(|next| are_twins(*address, *next));
            let step_max = if is_last { options.call_timeout } else { STEP_MAX };
            let (connection, info) = match dial(*address, None, step_max, &dialer).await {
                Ok(reached) => reached,
                Err(ClientError::Denied(why)) => {
                    other = Some(Error::Denied(why));
                    continue;
                }
                // The address at which the store does not listen must not hide the other's error.
                Err(ClientError::Io(_))
                    if index > 0 && are_twins(addresses[index - 1], *address) =>
                {
                    continue;
                }
                Err(error) => {
                    last = error;
                    continue;
                }
            };
            if let Some(requested) = options.cluster.filter(|id| *id != info.cluster) {
                let actual = info.cluster;
                other = Some(Error::OtherCluster { address: *address, requested, actual });
                continue;
            }
            let mut stores = StoreList::new(dialer.home.clone());
            stores.note_itself(&info, *address);
            let inner = Inner {
                id: info.cluster,
                seeds,
                dialer,
                stores: stores.into(),
                ..Inner::default()
            };
            let router = Self { inner: Rc::new(inner), pool: Rc::default() };
            router.pool.put(info.store, *address, connection);
            router.learn_stores().await;
            return Ok(router);
        }
        Err(other.unwrap_or(Error::Unreachable { addresses: addresses.to_vec(), last }))
    }
}

/// Connects to the first of the seeds that can be reached. The lookups count toward the timeout.
#[compiled_once(?Send)]
pub(crate) async fn connect_to_seeds(
    seeds: &Seeds,
    options: &Options,
    credentials: &Credentials,
) -> Result<Router, Error> {
    let deadline = now() + options.call_timeout;
    seeds.refresh(LOOKUP_WAIT_MAX.min(options.call_timeout / 4)).await;
    let attempt = |addresses: Vec<SocketAddr>, deadline: Option<Instant>| {
        connect_to(addresses, deadline, seeds, options, credentials).boxed_local()
    };
    let mut attempts = FuturesUnordered::new();
    let mut tried = seeds.addresses();
    if !tried.is_empty() {
        attempts.push(attempt(tried.clone(), None));
    }
    let mut failure = None;
    loop {
        let left = deadline.since(now());
        let expects_answer = seeds.is_looking_up() && !left.is_zero();
        let ended = if !expects_answer {
            attempts.next().await
        } else if attempts.is_empty() {
            timeout(RETRY_PAUSE.min(left), seeds.next_answer()).await;
            if matches!(failure, Some(Error::Unreachable { .. })) {
                tried.clear();
            }
            None
        } else {
            match select(attempts.next(), pin!(seeds.next_answer())).await {
                Either::Left((ended, _)) => ended,
                Either::Right(_) => None,
            }
        };
        match ended {
            Some(Ok(router)) => return Ok(router),
            // A store's answer tells the caller more than an address where nobody listens.
            Some(Err(error)) if matches!(failure, None | Some(Error::Unreachable { .. })) => {
                failure = Some(error);
            }
            _ => {}
        }
        // Addresses that have resolved meanwhile get an attempt beside those under way.
        let mut untried = seeds.addresses();
        untried.retain(|address| !tried.contains(address));
        if !untried.is_empty() && now() < deadline {
            tried.extend(&untried);
            attempts.push(attempt(untried, Some(deadline)));
        }
        let is_denied = matches!(failure, Some(Error::Denied(_)));
        if attempts.is_empty() && (is_denied || !seeds.is_looking_up() || now() >= deadline) {
            let last = ClientError::Closed("no address is given".to_owned());
            let empty = Error::Unreachable { addresses: Vec::new(), last };
            return Err(failure.or_else(|| seeds.errors().next()).unwrap_or(empty));
        }
    }
}

/// Tries addresses in their order. An attempt that begins late has a deadline.
async fn connect_to(
    addresses: Vec<SocketAddr>,
    deadline: Option<Instant>,
    seeds: &Seeds,
    options: &Options,
    credentials: &Credentials,
) -> Result<Router, Error> {
    let dialer = Dialer { credentials: credentials.clone().routing(), ..Dialer::default() };
    let connecting = Router::connect_to_first(&addresses, seeds.clone(), options, dialer);
    let Some(deadline) = deadline else { return connecting.await };
    let connected = timeout(deadline.since(now()), connecting).await;
    let last = ClientError::TimedOut(options.call_timeout);
    connected.unwrap_or(Err(Error::Unreachable { addresses, last }))
}

/// Whether these are the two addresses of `localhost`, which count as one store.
fn are_twins(one: SocketAddr, other: SocketAddr) -> bool {
    let are_loopback = one.ip().is_loopback() && other.ip().is_loopback();
    are_loopback && one.port() == other.port() && one.is_ipv4() != other.is_ipv4()
}
