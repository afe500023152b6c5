//! Connecting by host names.

use super::{Client, block_on};
use crate::routing::{Seeds, connect_to_seeds};
use crate::{Cluster, Credentials, Error, Options, Refusal};
use pinion_runtime::{now, sleep};
use std::time::Duration;

/// The pause between two attempts to connect.
const CONNECT_PAUSE: Duration = Duration::from_millis(200);

/// The settings of a [`Client`] that is not connected yet. [`Client::builder`] makes one.
#[derive(Clone, Debug)]
#[must_use]
pub struct ClientBuilder {
    stores: Vec<String>,
    pub(super) options: Options,
    credentials: Credentials,
    wait: Duration,
    pub(super) follows: bool,
}

/// # Connecting
impl Client {
    /// Prepares a connection to the cluster of these stores. Each is `HOST:PORT`, where the host is
    /// a name or an IP address. One store that can be reached is enough: the client finds the
    /// others.
    ///
    /// # Examples
    /// ```
    /// use pinion_client::{Client, Options};
    /// use std::time::Duration;
    ///
    /// # pinion_client_tests::example(async |client| {
    /// # let address = client.stores().await?[0].addresses[0].clone();
    /// let options = Options { call_timeout: Duration::from_secs(30), ..Options::default() };
    /// let client = Client::builder([address])
    ///     .options(options)
    ///     .wait(Duration::from_secs(60))
    ///     .connect()
    ///     .await?;
    /// assert_eq!(client.stores().await?.len(), 1);
    /// # Ok(()) });
    /// ```
    pub fn builder(stores: impl IntoIterator<Item: AsRef<str>>) -> ClientBuilder {
        let stores = stores.into_iter().map(|store| store.as_ref().to_owned()).collect();
        ClientBuilder {
            stores,
            options: Options::default(),
            credentials: Credentials::default(),
            wait: Duration::ZERO,
            follows: false,
        }
    }
}

impl ClientBuilder {
    /// Replaces the default options.
    pub fn options(self, options: Options) -> Self {
        Self { options, ..self }
    }

    /// Connects with TLS, by the certificates that [`Credentials::open`] has read.
    pub fn credentials(self, credentials: Credentials) -> Self {
        let credentials = match self.credentials.description() {
            Some((name, is_low)) if credentials.description().is_none() => {
                credentials.with_name(name).with_low_priority(is_low)
            }
            _ => credentials,
        };
        Self { credentials, ..self }
    }

    /// Names the client's connections in `pinion cluster clients` and in the stores' logs.
    pub fn name(self, name: &str) -> Self {
        Self { credentials: self.credentials.with_name(name), ..self }
    }

    /// Lets the client's calls wait while a store has other callers.
    pub fn low_priority(self, is_low_priority: bool) -> Self {
        Self { credentials: self.credentials.with_low_priority(is_low_priority), ..self }
    }

    /// How long to try again while no store can be reached, so that a standby may start before its
    /// cluster. By default there is one try.
    pub fn wait(self, wait: Duration) -> Self {
        Self { wait, ..self }
    }

    /// Lets new calls move to a cluster that has replaced the client's first one. This is for
    /// tests, whose stores start with new data at the same addresses. Open transactions, snapshots,
    /// leases and watches fail. It cannot be combined with [`Options::cluster`].
    pub fn follow_replaced_cluster(self, follows: bool) -> Self {
        Self { follows, ..self }
    }

    /// Looks up the names, and tries all their addresses in order. A name that takes over 250 ms is
    /// tried when its answer comes, within [`Options::call_timeout`], and delays no other. It never
    /// blocks the caller's thread.
    ///
    /// # Errors
    /// [`Error::Resolve`] if no name has an address; otherwise as [`Client::connect`].
    pub async fn connect(self) -> Result<Client, Error> {
        if self.follows && self.options.cluster.is_some() {
            let why = "a client with a cluster's id cannot follow another; leave out one option";
            return Err(Refusal::invalid(why).into());
        }
        Client::start(self).await
    }

    /// Like [`Self::connect`], but blocks the thread.
    #[inline]
    pub fn connect_blocking(self) -> Result<Client, Error> {
        block_on(self.connect())
    }

    /// Connects on the client's thread.
    pub(super) async fn reach(&self, is_canceled: impl Fn() -> bool) -> Result<Cluster, Error> {
        let begun = now();
        let seeds = Seeds::new(&self.stores);
        loop {
            let connected = self.connect_to(&seeds).await;
            let left = self.wait.saturating_sub(begun.elapsed());
            let is_away =
                matches!(connected, Err(Error::Unreachable { .. } | Error::Resolve { .. }));
            if !is_away || left.is_zero() || is_canceled() {
                return connected;
            }
            sleep(CONNECT_PAUSE.min(left)).await;
        }
    }

    pub(super) async fn connect_once(&self) -> Result<Cluster, Error> {
        self.connect_to(&Seeds::new(&self.stores)).await
    }

    async fn connect_to(&self, seeds: &Seeds) -> Result<Cluster, Error> {
        let connected = connect_to_seeds(seeds, &self.options, &self.credentials).await;
        for error in seeds.errors() {
            log::warn!("{error}");
        }
        Ok(Cluster::new(connected?, self.options.clone()))
    }
}
