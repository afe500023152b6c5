//! The programs of the campaign. Each makes things that expire, or asks whether they are there.

use super::campaign::Scene;
use super::faults::{between, seconds_to_days};
use super::lives::{Call, Life};
use super::restores::{self, Saved};
use super::{DAY, FAMILY, MINUTE, PREFIX, SECOND, USER, add_token, log_in};
use crate::support::client::Client;
use crate::support::security::add_user;
use pinion_bulk::export::{Lifetime, TimedPairs};
use pinion_capnp::{Client as Connection, ClientError, admin};
use pinion_client::{Error, LeaseId, Scan};
use pinion_runtime::sim::{CoreHandle, Host};
use pinion_runtime::time::timeout;
use pinion_runtime::{now, sleep};
use pinion_security::{Kind, Secret};
use pinion_types::CoreId;
use pinion_workload::Random;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

/// Each of these prefixes has a region. Nobody writes to the last one once the faults have begun,
/// so its log tells nothing about the time.
const REGIONS: [&str; 3] = ["k/a", "k/b", "k/c"];
const CALL_MAX: Duration = Duration::from_secs(4);
/// How often a caller acts just after a change of the machines. Otherwise it is slower.
const TICK: Duration = Duration::from_millis(100);
/// Leases up to this time to live must end before the seed does.
const SHORT_LEASE: Duration = Duration::from_secs(6);

/// All that the cluster has acknowledged.
#[derive(Default)]
pub(super) struct Records {
    pub(super) keys: RefCell<BTreeMap<Vec<u8>, Life>>,
    tokens: RefCell<Vec<Token>>,
    leases: RefCell<Vec<Lease>>,
    pub(super) saved: Saved,
}

struct Token {
    secret: Secret,
    life: Life,
    /// The stores that have accepted it. Another one may not have heard of it yet.
    known_to: BTreeSet<usize>,
}

struct Lease {
    id: LeaseId,
    ttl: Duration,
    life: Life,
}

#[derive(Clone, Copy)]
enum Role {
    PutKeys,
    GetKeys,
    Export,
    AddTokens,
    /// Shows tokens to the store at this index.
    ShowTokens(usize),
    UseLeases,
    Commit,
    BackUp,
}

impl Role {
    /// In how many ticks it acts once: just after a change of the machines, and at other times.
    fn ticks(self) -> (u64, u64) {
        match self {
            Self::PutKeys | Self::GetKeys => (3, 20),
            Self::ShowTokens(_) | Self::Commit => (4, 30),
            Self::AddTokens | Self::UseLeases | Self::Export => (8, 60),
            Self::BackUp => (60, 600),
        }
    }
}

struct Caller {
    scene: Rc<Scene>,
    admin: Client,
    user: Client,
    random: Random,
    /// The connection of the last login, with the index of its token.
    open: Option<(usize, Connection)>,
}

/// Adds the user and the regions, and the keys that are written only once.
pub(super) async fn prepare(scene: Rc<Scene>, random: Random) {
    let admin = scene.admin().await;
    add_user(&admin, USER, &[], &[PREFIX]).await;
    admin.split(&[REGIONS[1].into(), REGIONS[2].into()]).await.unwrap();
    let mut caller = Caller::new(scene, random).await;
    for _ in 0..12 {
        caller.put_key(REGIONS[2]).await;
    }
    for _ in 0..4 {
        caller.add_token().await;
    }
    restores::back_up(&caller.scene, &admin, false).await;
}

/// Starts the callers. They go on until the scene ends.
pub(super) fn start(host: &Host, scene: &Rc<Scene>, random: &mut Random) -> Vec<CoreHandle<()>> {
    use Role::{AddTokens, BackUp, Commit, Export, GetKeys, PutKeys, ShowTokens, UseLeases};
    let mut roles = vec![PutKeys, GetKeys, Export, AddTokens, UseLeases, Commit, BackUp];
    roles.extend((0..scene.stores.len()).map(ShowTokens));
    let (scene, mut random) = (scene.clone(), random.fork());
    let follower = host.spawn_core(CoreId(1), restores::follow(scene.clone()));
    let callers = async move {
        let first = Caller::new(scene, random.fork()).await;
        let play = |role| first.fork(random.fork()).play(role);
        futures_util::future::join_all(roles.into_iter().map(play).map(pinion_runtime::spawn))
            .await;
    };
    vec![follower, host.spawn_core(CoreId(0), callers)]
}

/// Asks for everything once more while the cluster is calm, and waits for the short leases.
pub(super) async fn judge(scene: Rc<Scene>, random: Random) {
    let mut caller = Caller::new(scene.clone(), random).await;
    caller.export(false).await.unwrap();
    let tokens = scene.records.tokens.borrow().len();
    let ask = async |token| {
        let mut caller = caller.fork(Random::new(token as u64));
        for store in (0..scene.stores.len()).cycle().skip(token).take(2 * scene.stores.len()) {
            if caller.show_token(store, token).await {
                return;
            }
        }
        panic!("no store judges token {token}");
    };
    futures_util::future::join_all((0..tokens).map(ask)).await;
    let (begun, leases) = (now(), scene.records.leases.borrow().len());
    for index in 0..leases {
        caller.ask_for_lease(index, false).await;
        let is_due = |lease: &Lease| lease.ttl <= SHORT_LEASE && !lease.life.has_ended();
        while is_due(&scene.records.leases.borrow()[index]) {
            assert!(begun.elapsed() < MINUTE, "lease number {index} does not end");
            sleep(SECOND).await;
            caller.ask_for_lease(index, false).await;
        }
    }
}

impl Caller {
    async fn new(scene: Rc<Scene>, random: Random) -> Self {
        let admin = scene.admin().await.with_timeout(CALL_MAX);
        let user = scene.connect(Kind::Client, USER).await.with_timeout(CALL_MAX);
        Self { scene, admin, user, random, open: None }
    }

    /// Another caller with the same clients.
    fn fork(&self, random: Random) -> Self {
        let Self { scene, admin, user, .. } = self;
        Self { scene: scene.clone(), admin: admin.clone(), user: user.clone(), random, open: None }
    }

    async fn play(mut self, role: Role) {
        let (fresh, usual) = role.ticks();
        while !self.scene.ends.get() {
            sleep(between(&mut self.random, TICK / 2, TICK * 3 / 2)).await;
            if self.random.below(if self.is_fresh() { fresh } else { usual }) == 0 {
                Box::pin(self.act(role)).await;
            }
        }
    }

    async fn act(&mut self, role: Role) {
        let coin = self.random.below(2) == 0;
        match role {
            Role::PutKeys => self.put_key(REGIONS[usize::from(coin)]).await,
            Role::GetKeys => self.get_key().await,
            Role::Export => drop(self.export(coin).await),
            Role::AddTokens => self.add_token().await,
            Role::ShowTokens(store) => {
                let tokens = self.scene.records.tokens.borrow().len();
                let open = self.open.as_ref().filter(|_| coin).map(|(token, _)| *token);
                let token = open.unwrap_or_else(|| self.random.index(tokens));
                self.show_token(store, token).await;
            }
            Role::UseLeases => self.use_leases().await,
            Role::Commit => restores::commit(&self.scene, &self.admin).await,
            Role::BackUp => restores::back_up(&self.scene, &self.admin, coin).await,
        }
    }

    fn is_fresh(&self) -> bool {
        self.scene.conditions.is_fresh.get()
    }

    /// Some things end while the cluster runs, some in an outage, and some outlive the seed.
    fn ttl(&mut self) -> Duration {
        match self.random.below(8) {
            0 => 30 * DAY,
            1..4 => between(&mut self.random, 2 * SECOND, 20 * SECOND),
            _ => seconds_to_days(&mut self.random),
        }
    }

    async fn put_key(&mut self, prefix: &str) {
        let (key, ttl) = (format!("{prefix}/{:016x}", self.random.number()), self.ttl());
        let is_fresh = self.is_fresh();
        let put = self.admin.put(FAMILY, key.as_bytes(), b"v", Some(ttl));
        if let (call, Ok(())) = self.scene.timed(put).await {
            let life = Life::by_cluster_time(format!("key {key}"), call, ttl);
            self.scene.records.keys.borrow_mut().insert(key.into(), life);
            self.scene.count_if(is_fresh, "keys written after a change");
        }
    }

    async fn get_key(&mut self) {
        let keys = &self.scene.records.keys;
        let index = self.random.index(keys.borrow().len());
        let key = keys.borrow().keys().nth(index).unwrap().clone();
        if let (call, Ok(value)) = self.scene.timed(self.admin.get(FAMILY, &key)).await {
            self.observe_key(keys.borrow_mut().get_mut(&key).unwrap(), call, value.is_some(), "");
        }
    }

    fn observe_key(&self, life: &mut Life, call: Call, is_there: bool, place: &str) {
        let is_again = life.has_ended() && self.is_fresh();
        self.scene.count_if(is_again, "ended keys asked for after a change");
        self.scene.count_if(life.observe(call, is_there, place), "keys that ended");
    }

    /// Reads the raw keys as `pinion export` does, and judges each page.
    async fn export(&self, is_admin: bool) -> Result<(), Error> {
        let client = if is_admin { &self.admin } else { &self.user };
        let mut rest = Some(Vec::from(PREFIX));
        while let Some(start) = rest.take() {
            let end = Vec::from("k0");
            let scan =
                Scan { start: start.clone(), end: end.clone(), limit: 4096, ..Scan::default() };
            let read = TimedPairs::read(client, scan, Lifetime::Expiry);
            let (call, page) = self.scene.timed(read).await;
            let pairs;
            (pairs, rest) = page?;
            let rows: BTreeMap<_, _> = pairs.iter().map(|(key, _, ms)| (key, ms)).collect();
            let mut keys = self.scene.records.keys.borrow_mut();
            for (key, life) in keys.range_mut(start..rest.clone().unwrap_or(end)) {
                let row = rows.get(&key[..]);
                self.observe_key(life, call, row.is_some(), "in an export");
                let Some(expiry_ms) = row else { continue };
                let expiry = Duration::from_millis(expiry_ms.expect("the key expires"));
                life.check_copy(expiry, expiry, "in an export");
                self.scene.count(if is_admin {
                    "keys exported by an administrator"
                } else {
                    "keys exported by a user with prefixes"
                });
            }
        }
        Ok(())
    }

    /// Each new token also makes the cluster drop those that it takes for expired.
    async fn add_token(&mut self) {
        let (name, ttl) = (format!("token {:016x}", self.random.number()), self.ttl());
        let is_fresh = self.is_fresh();
        if let (call, Ok(secret)) = self.scene.timed(add_token(&self.admin, &name, ttl)).await {
            let life = Life::by_cluster_time(name, call, ttl);
            let token = Token { secret, life, known_to: BTreeSet::new() };
            self.scene.records.tokens.borrow_mut().push(token);
            self.scene.count_if(is_fresh, "tokens made after a change");
        }
    }

    /// Logs in, or uses the connection of the last login. Returns whether the store has answered.
    async fn show_token(&mut self, store: usize, index: usize) -> bool {
        let secret = self.scene.records.tokens.borrow()[index].secret.clone();
        let open = self.open.take().filter(|(token, _)| *token == index);
        let show = async {
            match open {
                Some((_, open)) => open.ask(&admin::Info).await.map(|_| open),
                None => log_in(self.scene.stores[store], &secret).await,
            }
        };
        let is_fresh = self.is_fresh();
        let (call, answer) = self.scene.timed(timeout(CALL_MAX, show)).await;
        let token = &mut self.scene.records.tokens.borrow_mut()[index];
        let is_there = match answer {
            Some(Ok(connection)) => {
                self.open = Some((index, connection));
                token.known_to.insert(store);
                true
            }
            Some(Err(ClientError::Denied(_)))
                if call.is_calm || token.known_to.contains(&store) =>
            {
                false
            }
            _ => return false,
        };
        self.scene
            .count_if(is_fresh && token.life.has_ended(), "ended tokens shown after a change");
        let place = format!("at store {}", store + 1);
        self.scene.count_if(token.life.observe(call, is_there, &place), "tokens that ended");
        true
    }

    async fn use_leases(&mut self) {
        let count = self.scene.records.leases.borrow().len();
        if count > 0 && self.random.below(3) > 0 {
            let index = count - 1 - self.random.index(count.min(4));
            let renews = self.random.below(3) == 0;
            return self.ask_for_lease(index, renews).await;
        }
        let ttl = Duration::from_secs(self.ttl().as_secs());
        if let (call, Ok(id)) = self.scene.timed(self.admin.grant_lease(ttl)).await {
            let life = Life::of_lease(format!("lease {id}"), call, ttl);
            self.scene.records.leases.borrow_mut().push(Lease { id, ttl, life });
        }
    }

    async fn ask_for_lease(&mut self, index: usize, renews: bool) {
        let id = self.scene.records.leases.borrow()[index].id;
        let ask = async {
            if renews {
                return Ok(self.admin.keep_alive(&[id]).await?[0].is_ok());
            }
            match self.admin.describe_lease(id).await {
                Err(Error::Lease(_)) => Ok(false),
                described => described.map(|_| true),
            }
        };
        let (call, Ok(is_there)) = self.scene.timed(ask).await else { return };
        let lease = &mut self.scene.records.leases.borrow_mut()[index];
        self.scene.count_if(lease.life.observe(call, is_there, ""), "leases that ended");
        if renews && is_there {
            lease.life.renew(call, lease.ttl);
            self.scene.count("leases renewed");
        }
    }
}
