//! What is tried again and what is not, against a store that answers as it is told, in the
//! simulator.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use bytes::Bytes;
use pinion_capnp::admin::{FindRegion, Info, LabelStore, RegionPage, Regions, Stores};
use pinion_capnp::txn::server_txn::{Begin, Reply, Single, Step};
use pinion_capnp::txn::{
    BatchedCommand, CommandBatch, CommandResult, GetTimestamps, Issued, Resolved,
};
use pinion_capnp::{Limits, RawAnswer, RawCall, RawReply, RawRequest};
use pinion_capnp_server::server_txn::{self, Promise};
use pinion_capnp_server::{
    AdminService, CallContext, NoLinks, NoWatches, Origin, Pool, RawService, Services, TxnService,
    serve,
};
use pinion_client::security::{Rights, Secret};
use pinion_client::{
    Atomicity, Cluster, ColumnFamily, Error, Operations, Options, Refusal, RegionId, RegionInfo,
    StoreId, StoreInfo, StoreRecord, Timestamp, TxnOptions,
};
use pinion_client::{Changes, Credentials, ThinClient};
use pinion_runtime::net::TcpListener;
use pinion_runtime::sim::{Config, Host, Simulation, run};
use pinion_runtime::{now, sleep, spawn};
use pinion_txn::command::Prewritten;
use pinion_types::key::Zone;
use pinion_types::{CoreId, Epoch, Peer, PeerId, Region};
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::Future;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

const FAMILY: ColumnFamily = ColumnFamily::Default;
const CLUSTER: u64 = 7;
const PORT: u16 = 20160;

/// What a store does with its next call instead of answering it well.
enum Told {
    Refuse(Refusal),
    /// Takes the call and never answers.
    Hang,
}

/// A store that leads every region it is given, and does as it is told.
#[derive(Clone, Default)]
struct Fake(Rc<State>);

#[derive(Default)]
struct State {
    told: RefCell<VecDeque<Told>>,
    /// The keys of the calls that came.
    came: RefCell<Vec<Vec<u8>>>,
    /// The number of commands in each shared call that came.
    commands: RefCell<Vec<usize>>,
    regions: RefCell<Vec<Region>>,
    store: Cell<u64>,
    /// It does not know the interface `Txn`.
    is_old: Cell<bool>,
    version: Cell<Option<&'static str>>,
    address: RefCell<String>,
    others: RefCell<Vec<StoreRecord>>,
}

impl Fake {
    /// A store of one region on a simulated host, which listens.
    fn listen(store: u64, address: SocketAddr) -> Self {
        let fake = Self::default();
        fake.0.store.set(store);
        fake.0.address.replace(address.to_string());
        fake.0.regions.replace(vec![region(1, "", "", 1)]);
        let services = Rc::new(Services {
            raw: fake.clone(),
            admin: fake.clone(),
            link: NoLinks,
            txn: fake.clone(),
            watch: NoWatches,
        });
        let listener = TcpListener::bind(address).unwrap();
        drop(spawn(async move {
            while let Ok(stream) = listener.accept().await {
                let services = services.clone();
                drop(spawn(async move {
                    let pool = Pool::new(usize::MAX);
                    let served = serve(
                        stream,
                        Origin::default(),
                        services,
                        Rc::new(Limits::default()),
                        &pool,
                    );
                    drop(served.await);
                }));
            }
        }));
        fake
    }

    fn tell(&self, told: impl IntoIterator<Item = Told>) {
        self.0.told.borrow_mut().extend(told);
    }

    fn refuse(&self, errors: impl IntoIterator<Item = Refusal>) {
        self.tell(errors.into_iter().map(Told::Refuse));
    }

    fn came(&self) -> usize {
        self.0.came.take().len()
    }

    fn check(&self, request: &RawRequest) -> Result<(), Refusal> {
        let context = request.context.as_deref().unwrap();
        let regions = self.0.regions.borrow();
        let found = regions.iter().find(|region| region.id == context.region);
        let region = found.ok_or(Refusal::RegionNotFound(context.region))?;
        if context.epoch.unwrap().version != region.epoch.version {
            return Err(Refusal::EpochNotMatch { current: regions.clone() });
        }
        match &request.call {
            RawCall::Batch { operations, .. } => {
                assert!(
                    operations
                        .iter()
                        .all(|operation| region.contains(&Zone::Raw.stored(operation.key)))
                );
            }
            call => assert!(region.contains(&Zone::Raw.stored(key_of(call)))),
        }
        Ok(())
    }
}

fn region(id: u64, start: &str, end: &str, version: u64) -> Region {
    let end =
        if end.is_empty() { Zone::Raw.end().to_vec() } else { Zone::Raw.stored(end.as_bytes()) };
    let peers = (1..=2).map(|store| Peer {
        id: PeerId(10 * id + store),
        store: StoreId(store),
        ..Peer::default()
    });
    Region {
        id: RegionId(id),
        start: Zone::Raw.stored(start.as_bytes()),
        end,
        epoch: Epoch { conf_ver: 1, version },
        peers: peers.collect(),
    }
}

fn key_of(call: &RawCall) -> &[u8] {
    match call {
        RawCall::Get { key, .. } | RawCall::Put { key, .. } => key,
        RawCall::Batch { operations, .. } => operations.at(0).key,
        _ => b"",
    }
}

impl RawService for Fake {
    fn call(
        &self,
        request: RawRequest,
        _: CallContext,
    ) -> impl Future<Output = RawAnswer> + 'static {
        self.0.came.borrow_mut().push(key_of(&request.call).to_vec());
        let told = self.0.told.borrow_mut().pop_front();
        let checked = self.check(&request);
        async move {
            match told {
                Some(Told::Refuse(error)) => return Err(error),
                Some(Told::Hang) => std::future::pending().await,
                None => checked?,
            }
            Ok(match &request.call {
                RawCall::Get { .. } => RawReply::Value(Some(Bytes::from_static(b"value"))),
                RawCall::Batch { operations, .. } => {
                    RawReply::Results(pinion_client::Results::done(operations.len()))
                }
                _ => RawReply::Done,
            })
        }
    }
}

impl Fake {
    /// A client whose transactions this store runs.
    async fn user(&self) -> Cluster {
        let address = self.0.address.borrow().parse().unwrap();
        let token = Credentials::default().with_token(Secret::new("token"));
        Cluster::connect_with(&[address], Options::default(), token).await.unwrap()
    }

    async fn thin(&self) -> Result<ThinClient, Error> {
        let address = self.0.address.borrow().parse().unwrap();
        ThinClient::connect(address, Duration::from_secs(3)).await
    }

    /// The answer to a commit that this store runs.
    fn commit(&self) -> Promise {
        let answer = match self.0.told.borrow_mut().pop_front() {
            Some(Told::Refuse(refusal)) => Err(refusal.into()),
            _ => Ok(Reply::Committed(Timestamp(2))),
        };
        Box::pin(async { answer })
    }
}

impl server_txn::Host for Fake {
    fn begin(&self, _: Begin, _: Rc<Rights>) -> (Rc<dyn server_txn::Transaction>, Promise) {
        (Rc::new(self.clone()), Box::pin(async { Ok(Reply::Done) }))
    }

    fn call(&self, _: Single, _: Option<Duration>, _: &Rights) -> Promise {
        self.commit()
    }
}

impl server_txn::Transaction for Fake {
    fn call(&self, step: Step) -> Promise {
        match step {
            Step::Get(_) => Box::pin(async { Ok(Reply::Found(Vec::new(), Timestamp(1))) }),
            Step::Commit => self.commit(),
            _ => Box::pin(async { Ok(Reply::Done) }),
        }
    }

    fn fail(&self, refusal: Refusal) {
        panic!("a write cannot be read: {refusal}");
    }
}

impl TxnService for Fake {
    fn host(&self, _: &CallContext) -> Option<Rc<dyn server_txn::Host>> {
        if self.0.is_old.get() { None } else { Some(Rc::new(self.clone())) }
    }

    fn get_timestamps(&self, _: GetTimestamps) -> impl Future<Output = Result<Issued, Refusal>> {
        std::future::ready(Ok(Issued { first: Timestamp(1), ..Issued::default() }))
    }

    fn each(
        &self,
        call: CommandBatch,
        _: &CallContext,
    ) -> impl Future<Output = Result<Vec<CommandResult>, Refusal>> {
        self.0.commands.borrow_mut().push(call.commands.len());
        let result = |command: &BatchedCommand| match command {
            BatchedCommand::Prewrite(_) => {
                CommandResult::Prewrite(Ok(Prewritten::Locked(Timestamp(2))))
            }
            _ => CommandResult::ResolveLock(Ok(Resolved { locks: 1, has_more: false })),
        };
        std::future::ready(Ok(call.commands.iter().map(result).collect()))
    }
}

impl AdminService for Fake {
    fn regions(&self, _: Regions) -> impl Future<Output = Result<RegionPage, Refusal>> {
        let infos = self.0.regions.borrow().iter().map(|region| self.info_of(region)).collect();
        std::future::ready(Ok(RegionPage { regions: infos, resume: None }))
    }

    fn info(&self, _: Info) -> impl Future<Output = Result<StoreInfo, Refusal>> {
        std::future::ready(Ok(StoreInfo {
            store: StoreId(self.0.store.get()),
            cluster: CLUSTER,
            version: self.0.version.get().unwrap_or("0.6.7").to_owned(),
            cores: 1,
            addresses: vec![self.0.address.borrow().clone()],
            // A client takes a store with a short uptime to have restarted.
            uptime: Duration::from_hours(1),
            ..StoreInfo::default()
        }))
    }

    async fn label_store(&self, _: LabelStore) -> Result<(), Refusal> {
        std::future::pending().await
    }

    fn stores(&self, _: Stores) -> impl Future<Output = Result<Vec<StoreRecord>, Refusal>> {
        std::future::ready(Ok(self.0.others.borrow().clone()))
    }

    fn region(
        &self,
        FindRegion { stored_key }: FindRegion,
    ) -> impl Future<Output = Result<RegionInfo, Refusal>> {
        let regions = self.0.regions.borrow();
        let found = regions.iter().find(|region| region.contains(&stored_key));
        std::future::ready(found.map(|region| self.info_of(region)).ok_or(Refusal::NoRegionForKey))
    }
}

impl Fake {
    fn info_of(&self, region: &Region) -> RegionInfo {
        RegionInfo {
            region: region.clone(),
            core: CoreId(0),
            leader: region.peer_on(StoreId(self.0.store.get())),
            waits_for_voters: false,
            is_damaged: false,
            is_leader: true,
            ..RegionInfo::default()
        }
    }
}

/// A store on a host of its own.
fn start(simulation: &Simulation) -> (Host, Fake) {
    start_as(simulation, 1)
}

fn start_as(simulation: &Simulation, store: u64) -> (Host, Fake) {
    let host = simulation.add_host(&format!("store {store}"));
    let address = host.address(PORT);
    let made: Rc<RefCell<Option<Fake>>> = Rc::default();
    let slot = made.clone();
    drop(host.spawn_core(CoreId(0), async move {
        slot.replace(Some(Fake::listen(store, address)));
        std::future::pending::<()>().await;
    }));
    simulation.run_until(Duration::from_millis(1), || made.borrow().is_some());
    (host, made.take().unwrap())
}

async fn connect(host: &Host) -> Cluster {
    let options = Options { call_timeout: Duration::from_secs(3), ..Options::default() };
    Cluster::connect(&[host.address(PORT)], options).await.unwrap()
}

/// Runs a test with a client of a store that does as it is told.
fn with_store<F: Future<Output = ()>>(test: impl FnOnce(Fake, Cluster) -> F + Send) {
    run(Config::new(3), |simulation| {
        let (host, fake) = start(simulation);
        simulation.block_on(async move {
            let cluster = connect(&host).await;
            assert_eq!(cluster.id(), CLUSTER);
            test(fake, cluster).await;
        });
    });
}

#[test]
fn what_was_not_done_is_tried_again_until_it_is() {
    with_store(async |store: Fake, cluster: Cluster| {
        store.refuse([
            Refusal::NotLeader { region: RegionId(1), leader: None },
            Refusal::ServerBusy { retry_after: Duration::from_millis(300) },
            Refusal::StaleCommand,
            Refusal::RegionNotFound(RegionId(1)),
            Refusal::ShuttingDown,
        ]);
        let begun = now();
        cluster.put(FAMILY, b"key", b"value", None).await.unwrap();
        assert_eq!(store.came(), 6);
        assert!(begun.elapsed() >= Duration::from_millis(300), "the store asked for a pause");
    });
}

#[test]
fn a_store_that_stops_is_left_alone_for_a_while() {
    with_store(async |store: Fake, cluster: Cluster| {
        store.refuse([Refusal::ShuttingDown]);
        let begun = now();
        cluster.put(FAMILY, b"key", b"value", None).await.unwrap();
        assert_eq!(store.came(), 2);
        assert!(
            begun.elapsed() >= Duration::from_secs(1),
            "what is sent meanwhile could be cut off"
        );
    });
}

#[test]
fn a_write_of_unknown_outcome_is_sent_once() {
    with_store(async |store: Fake, cluster: Cluster| {
        for error in [Refusal::Undetermined, Refusal::TimedOut, Refusal::Internal("broken".into())]
        {
            store.refuse([error]);
            let outcome = cluster.put(FAMILY, b"key", b"value", None).await;
            assert!(outcome.unwrap_err().is_undetermined());
            assert_eq!(store.came(), 1);
        }
        store.tell([Told::Hang]);
        let begun = now();
        let outcome = cluster.put(FAMILY, b"key", b"value", None).await;
        assert!(outcome.unwrap_err().is_undetermined());
        assert_eq!(store.came(), 1);
        assert!((3..4).contains(&begun.elapsed().as_secs()), "{:?}", begun.elapsed());
        // And the next one finds the store again.
        cluster.put(FAMILY, b"key", b"value", None).await.unwrap();
    });
}

#[test]
fn all_ways_to_write_agree_on_what_may_be_done() {
    with_store(async |store: Fake, cluster: Cluster| {
        let (user, thin) = (store.user().await, store.thin().await.unwrap());
        let damage = Refusal::Corruption { file: "7".into(), offset: 0, message: String::new() };
        let changes = || Changes::default().put(b"key", b"value");
        for refusal in [Refusal::Internal("broken".into()), damage, Refusal::DiskFull] {
            // A commit in doubt asks for its outcome, which is refused too.
            store.refuse(vec![refusal.clone(); 4 + usize::from(refusal.may_be_done())]);
            let transaction = user.begin(TxnOptions::default()).await.unwrap();
            transaction.put(b"key", b"value").unwrap();
            let errors = [
                cluster.put(FAMILY, b"key", b"value", None).await.unwrap_err(),
                user.atomic_write(changes()).await.unwrap_err(),
                transaction.commit().await.unwrap_err(),
                thin.atomic_write(changes()).await.unwrap_err(),
            ];
            let unknown = errors.each_ref().map(Error::is_undetermined);
            assert_eq!(unknown, [refusal.may_be_done(); 4], "{errors:?}");
        }
    });
}

#[test]
fn a_change_of_the_cluster_without_an_answer_is_undetermined() {
    with_store(async |store: Fake, cluster: Cluster| {
        let all = Region { start: Vec::new(), end: Vec::new(), ..region(1, "", "", 2) };
        store.0.regions.replace(vec![all]);
        let error = cluster.label_store(LabelStore::default()).await.unwrap_err();
        assert!(error.is_undetermined(), "{error}");
    });
}

#[test]
fn a_store_that_does_not_know_a_call_is_named_with_its_version() {
    with_store(async |store: Fake, _: Cluster| {
        store.0.is_old.set(true);
        let written = store.user().await.atomic_write(Changes::default().put(b"key", b"")).await;
        for error in [written.unwrap_err(), store.thin().await.err().unwrap()] {
            let text = error.to_string();
            assert!(text.contains("store 1 at ") && text.contains("version 0.6.7"), "{text}");
            assert!(text.ends_with("upgrade the stores before their clients"), "{text}");
        }
    });
}

#[test]
fn a_call_that_the_store_lacks_is_not_tried_again() {
    with_store(async |store: Fake, _: Cluster| {
        store.0.is_old.set(true);
        let written = store.user().await.atomic_write(Changes::default().put(b"key", b"")).await;
        assert_eq!(written.unwrap_err().kind(), pinion_client::ErrorKind::Unsupported);
    });
}

#[test]
fn a_store_from_before_the_last_release_is_refused() {
    with_store(async |store: Fake, _: Cluster| {
        let address = store.0.address.borrow().parse().unwrap();
        let connect = async || Cluster::connect(&[address], Options::default()).await;
        store.0.version.set(Some("0.5.0"));
        for error in [connect().await.err().unwrap(), store.thin().await.err().unwrap()] {
            let text = error.to_string();
            assert!(text.contains("version 0.5.0, and this client needs 0.6.0"), "{text}");
        }
        for version in ["0.6.0", "0.10.0", "1.0.0"] {
            store.0.version.set(Some(version));
            connect().await.unwrap();
        }
    });
}

#[test]
fn a_read_without_an_answer_is_tried_again() {
    with_store(async |store: Fake, cluster: Cluster| {
        store.refuse([Refusal::Undetermined, Refusal::TimedOut]);
        store.tell([Told::Hang]);
        let value = cluster.get(FAMILY, b"key").await.unwrap();
        assert_eq!((value.as_deref(), store.came()), (Some(&b"value"[..]), 4));
    });
}

#[test]
fn what_would_be_refused_again_is_not_tried_again() {
    with_store(async |store: Fake, cluster: Cluster| {
        for error in [Refusal::DiskFull, Refusal::invalid("no"), Refusal::BatchSpansRegions] {
            store.refuse([error.clone()]);
            assert_eq!(
                cluster.put(FAMILY, b"key", b"value", None).await,
                Err(Error::Refused(error))
            );
            assert_eq!(store.came(), 1);
        }
    });
}

#[test]
fn a_call_ends_at_its_deadline() {
    with_store(async |store: Fake, cluster: Cluster| {
        let cluster = cluster.with_timeout(Duration::from_millis(500));
        store.refuse((0..1000).map(|_| Refusal::NotLeader { region: RegionId(1), leader: None }));
        let begun = now();
        let error = cluster.put(FAMILY, b"key", b"value", None).await.unwrap_err();
        assert!(matches!(error, Error::TimedOut { .. }), "{error}");
        assert!(begun.elapsed() <= Duration::from_millis(500));
        let tries = store.came();
        assert!((3..30).contains(&tries), "{tries} tries in half a second");
    });
}

#[test]
fn a_split_is_learned_of_from_the_refusal() {
    with_store(async |store: Fake, cluster: Cluster| {
        cluster.put(FAMILY, b"x", b"value", None).await.unwrap();
        store.0.regions.replace(vec![region(1, "", "m", 2), region(5, "m", "", 2)]);
        store.came();
        cluster.put(FAMILY, b"x", b"value", None).await.unwrap();
        assert_eq!(store.came(), 2);
        cluster.put(FAMILY, b"a", b"value", None).await.unwrap();
        assert_eq!(store.came(), 1);
        let mut operations = Operations::default();
        for key in ["a", "n", "b", "z"] {
            operations.put(FAMILY, key.as_bytes(), b"value", None);
        }
        let whole = cluster.run_batch(operations.clone(), Atomicity::Whole).await;
        assert_eq!(whole, Err(Error::Refused(Refusal::BatchSpansRegions)));
        assert_eq!(store.came(), 0);
        store.refuse([Refusal::StaleCommand, Refusal::DiskFull]);
        let Err(Error::Batch(error)) = cluster.batch(operations).await else { panic!("no error") };
        let results = error.results;
        let failed: Vec<_> = (0..4)
            .filter(|&index| {
                matches!(
                    results.at(index),
                    pinion_client::OperationResult::Error(Refusal::DiskFull)
                )
            })
            .collect();
        assert!(
            failed == [0, 2] || failed == [1, 3],
            "one part is refused and the other one done: {results:?}"
        );
        assert_eq!(store.came(), 3);
    });
}

#[test]
fn a_write_on_a_connection_that_is_cut_is_undetermined_and_a_read_goes_on() {
    run(Config::new(3), |simulation| {
        let (host, store) = start(simulation);
        simulation.block_on(async {
            let cluster = connect(&host).await;
            store.tell([Told::Hang, Told::Hang]);
            let (writes, reads) = (cluster.clone(), cluster.clone());
            let write = spawn(async move { writes.put(FAMILY, b"key", b"value", None).await });
            let read = spawn(async move { reads.get(FAMILY, b"key").await });
            sleep(Duration::from_millis(100)).await;
            assert_eq!(store.came(), 2);
            simulation.cut_connections(&host, simulation.driver());
            assert!(write.await.unwrap_err().is_undetermined());
            assert!(read.await.is_ok());
            assert_eq!(store.came(), 1);
        });
    });
}

#[test]
fn an_address_that_is_nobodys_is_said_to_be() {
    run(Config::new(3), |simulation| {
        let host = simulation.add_host("nobody");
        let address = host.address(PORT);
        simulation.block_on(async move {
            let error = Cluster::connect(&[address], Options::default()).await.err().unwrap();
            assert!(error.to_string().contains("cannot reach a store at"), "{error}");
        });
    });
}

#[test]
fn the_prewrites_of_a_transaction_take_one_call_and_its_cleanups_another() {
    with_store(async |store: Fake, cluster: Cluster| {
        let border = |number: u8| pinion_txn::Key::new(&[number]).stored().to_vec();
        store.0.regions.borrow_mut().extend((10..50).map(|number| Region {
            start: border(number),
            end: border(number + 1),
            ..region(number.into(), "", "", 1)
        }));
        let system =
            Region { start: Vec::new(), end: Zone::Raw.stored(b""), ..region(2, "", "", 1) };
        store.0.regions.borrow_mut().push(system);
        let transaction = cluster.begin(TxnOptions::default()).await.unwrap();
        (10..50).for_each(|number| transaction.put(&[number], b"value").unwrap());
        assert_eq!(transaction.commit().await, Ok(Timestamp(2)));
        cluster.finish_cleanups().await.unwrap();
        assert_eq!(store.0.commands.take(), [40, 40]);
    });
}

#[test]
fn a_write_ends_if_two_stores_each_take_the_other_for_the_leader() {
    run(Config::new(3), |simulation| {
        let ((host, first), (other, second)) = (start(simulation), start_as(simulation, 2));
        let addresses = vec![other.address(PORT).to_string()];
        let record = StoreRecord { id: StoreId(2), addresses, ..StoreRecord::default() };
        first.0.others.replace(vec![record]);
        for (store, leader) in [(&first, 2), (&second, 1)] {
            let leader = region(1, "", "", 1).peer_on(StoreId(leader));
            store.refuse(vec![Refusal::NotLeader { region: RegionId(1), leader }; 100]);
        }
        simulation.block_on(async {
            let put = connect(&host).await.put(FAMILY, b"key", b"", None).await;
            assert!(matches!(put, Err(Error::TimedOut { .. })), "{put:?}");
            assert!(first.came() > 1 && second.came() > 1);
        });
    });
}
