//! Every method of every schema, called by every kind of identity that it is not due to.

use super::{FAMILY, assert_denied, with_secure};
use crate::support::security::{connect, credentials, of};
use capnp::traits::HasTypeId as _;
use capnp_rpc::rpc_capnp::{message, return_};
use futures_util::{AsyncReadExt as _, AsyncWriteExt as _};
use pinion_capnp::generated::{
    admin_capnp, pinion_capnp as bootstrap, raw_capnp, txn_capnp, watch_capnp,
};
use pinion_capnp::{Client as Connection, RawCall, RawRequest};
use pinion_capnp_server::generated::link_capnp;
use pinion_client::{
    At, ChangeRules, ChangeSetting, Changes, Cluster, Operation, Operations, RuleOptions, Scan,
    StoreId, TxnOptions, TxnRange, WatchFrom, WatchRange,
};
use pinion_security::table::Change;
use pinion_security::{Credentials, Kind, Stream};
use std::net::SocketAddr;

/// Each interface with its id, and with the export that has it if the caller has got it.
const INTERFACES: [(&str, u64, u32); 9] = [
    ("Pinion", bootstrap::pinion::Client::TYPE_ID, 0),
    ("Raw", raw_capnp::raw::Client::TYPE_ID, 1),
    ("Admin", admin_capnp::admin::Client::TYPE_ID, 2),
    ("Link", link_capnp::link::Client::TYPE_ID, 3),
    ("TxnKv", txn_capnp::txn_kv::Client::TYPE_ID, 4),
    ("Txn", txn_capnp::txn::Client::TYPE_ID, 5),
    ("Watch", watch_capnp::watch::Client::TYPE_ID, 6),
    ("Transaction", txn_capnp::transaction::Client::TYPE_ID, 16),
    ("BulkLoader", raw_capnp::bulk_loader::Client::TYPE_ID, 17),
];

const ANYBODY: &str = "Pinion.limits Pinion.boundAnswers Pinion.login Pinion.identity \
    Pinion.enroll Pinion.describe";
const USER: &str = "Pinion.admin Admin.info Admin.stores Admin.time";
const READER: &str = "Pinion.raw Pinion.txn Pinion.watch Admin.regions Admin.region Raw.get \
    Raw.batch Raw.batchGet Raw.scan Raw.getTtl Raw.each Txn.begin Txn.get Txn.scan Watch.next \
    Transaction.get Transaction.scan Transaction.write Transaction.commit Transaction.rollback \
    Transaction.restart Transaction.beginScan Transaction.endScan Txn.reserve Txn.commit \
    Txn.leasedKeys Txn.hold Admin.usage";
const WRITER: &str = "Raw.put Raw.delete Raw.batchPut Raw.batchDelete Raw.deleteRange \
    Raw.compareAndSwap Raw.bulkLoad Raw.outcome BulkLoader.put BulkLoader.done Txn.atomicWrite \
    Txn.deleteRange Transaction.lock Transaction.lockFree Txn.outcome Txn.lease";
const MONITOR: &str = "Pinion.txnKv Admin.regions Admin.region Admin.statistics \
    Admin.timestampOracle Admin.scheduler Admin.explainRegion Admin.settings Admin.rules \
    Admin.storeSettings Admin.gcHolders Admin.calendar \
    Admin.load Admin.ruleOptions Admin.security Admin.maintenance Admin.health \
    Admin.clients Admin.restores TxnKv.safePoints TxnKv.clockReport";
const BACKUP: &str = "Pinion.txnKv Pinion.txn Pinion.watch Txn.get Txn.scan Watch.next \
    TxnKv.safePoints TxnKv.setGcBarrier TxnKv.lease Admin.regions Admin.region Admin.borders \
    Admin.settings Admin.rules Admin.ruleOptions Admin.access Admin.restores Admin.openRawCursor \
    Admin.readRawCursor Admin.recordBackup Admin.calendar";
const ONLY_STORES: &str = "Pinion.link Admin.join Admin.introduce";

/// Whether a method is due to somebody. A new one is due only to administrators, or to stores.
fn is_due(who: &str, method: &str) -> bool {
    let is_in =
        |lists: &[&str]| lists.iter().flat_map(|it| it.split_whitespace()).any(|it| it == method);
    match who {
        "anonymous" => is_in(&[ANYBODY]),
        "nobody" => is_in(&[ANYBODY, USER]),
        "reader" => is_in(&[ANYBODY, USER, READER]),
        "app" => is_in(&[ANYBODY, USER, READER, WRITER]),
        "monitor" => is_in(&[ANYBODY, USER, MONITOR]),
        "nightly" => is_in(&[ANYBODY, USER, BACKUP]),
        "admin" => !is_in(&[ONLY_STORES]) && !method.starts_with("Link."),
        _ => {
            !method.starts_with("Admin.")
                || is_in(&[USER, MONITOR, ONLY_STORES, "Admin.announce Admin.standings"])
                || is_in(&["Admin.labelStore Admin.usage"])
        }
    }
}

/// The name, the interface, the export and the number of each method.
#[expect(clippy::disallowed_methods, reason = "the schemas are files of the tree")]
fn methods() -> Vec<(String, u64, u32, u16)> {
    let mut methods = Vec::new();
    let files =
        std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../../capnp/schema")).unwrap();
    let mut texts: Vec<_> =
        files.flat_map(|it| std::fs::read_to_string(it.unwrap().path())).collect();
    texts.sort();
    for body in texts.iter().flat_map(|text| text.split("\ninterface ").skip(1)) {
        let name = body.split(' ').next().unwrap();
        let (_, id, export) = INTERFACES.iter().find(|it| it.0 == name).expect("a new interface");
        let lines = body.split("\n}").next().unwrap().lines();
        let declared = lines.filter_map(|line| line.strip_prefix("  ")?.split_once(" @"));
        for (method, rest) in declared.filter(|(method, _)| !method.contains(' ')) {
            let number = rest.split(' ').next().unwrap().parse().unwrap();
            methods.push((format!("{name}.{method}"), *id, *export, number));
        }
    }
    assert!(methods.len() >= 117, "{}", methods.len());
    methods
}

/// A connection that calls any export, without parameters.
struct Wire(Stream, u32);

impl Wire {
    async fn open(address: SocketAddr, credentials: &Credentials) -> Self {
        let mut wire = Self(credentials.connect(address).await.unwrap(), 0);
        wire.ask(|message, question| message.init_bootstrap().set_question_id(question)).await;
        wire
    }

    /// The text of the exception, if the call has one.
    async fn call(&mut self, interface: u64, export: u32, method: u16) -> Option<String> {
        let call = |message: message::Builder<'_>, question| {
            let mut call = message.init_call();
            call.set_question_id(question);
            call.set_interface_id(interface);
            call.set_method_id(method);
            call.init_target().set_imported_cap(export);
        };
        self.ask(call).await
    }

    async fn ask(&mut self, build: impl FnOnce(message::Builder<'_>, u32)) -> Option<String> {
        let mut builder = capnp::message::Builder::new_default();
        self.1 += 1;
        build(builder.init_root(), self.1);
        self.0.write_all(&capnp::serialize::write_message_to_words(&builder)).await.unwrap();
        let mut bytes = Vec::new();
        let answer = loop {
            let mut piece = [0; 4096];
            let count = self.0.read(&mut piece).await.unwrap();
            assert!(count > 0, "the store has closed the connection");
            bytes.extend(&piece[..count]);
            let options = capnp::message::ReaderOptions::new();
            if let Ok(answer) = capnp::serialize::read_message(&bytes[..], options) {
                break answer;
            }
        };
        let root: message::Reader<'_> = answer.get_root().unwrap();
        let Ok(message::Return(Ok(returned))) = root.which() else { panic!("no return") };
        let Ok(return_::Exception(Ok(exception))) = returned.which() else { return None };
        Some(exception.get_reason().unwrap().to_string().unwrap())
    }
}

/// All that a call could change.
async fn state(admin: &Cluster) -> String {
    let regions: Vec<_> = admin.regions().await.unwrap().into_iter().map(|it| it.region).collect();
    let snapshot = admin.snapshot(At::Now).await.unwrap();
    let state = (
        regions,
        admin.stores().await,
        admin.change_access(Change::None).await,
        admin.settings(ChangeSetting { name: String::new(), value: None }).await,
        admin.rules(ChangeRules::None).await,
        admin.safe_points().await.map(|report| report.barriers),
        admin.scan(Scan { limit: 100, ..Scan::default() }).await,
        snapshot.scan_page(&TxnRange::new(b"", b"")).await,
    );
    format!("{state:?}")
}

async fn fill(admin: &Cluster) -> String {
    for key in [b"a/1", b"m/1", b"p/1"] {
        admin.put(FAMILY, key, b"raw", None).await.unwrap();
        admin.atomic_write(Changes::default().put(key, b"txn")).await.unwrap();
    }
    state(admin).await
}

async fn add_backup_user(admin: &Cluster) {
    let roles = [pinion_security::table::BACKUP.to_owned()].into();
    admin.change_access(Change::SetUser("nightly".into(), roles)).await.unwrap();
}

#[test]
fn the_methods_of_a_backup_give_its_user_nothing_else() {
    with_secure(1, async |cluster, admin| {
        add_backup_user(admin).await;
        let ts = admin.timestamp().await.unwrap();
        let barrier = |ttl_ms| pinion_client::GcBarrier { owner: "dump".to_owned(), ts, ttl_ms };
        let before = fill(admin).await;
        let nightly = connect(cluster, of(Kind::Client, "nightly")).await.unwrap();
        for ttl_ms in [0, 60_000] {
            assert_denied(nightly.set_gc_barrier(barrier(ttl_ms)).await, "other than those");
        }
        let promotion = Change::SetUser("nightly".into(), ["admin".to_owned()].into());
        assert_denied(nightly.change_access(promotion).await, "may not change users");
        assert_denied(nightly.record_restore("x", true).await, "may not change");
        let credentials = of(Kind::Client, "nightly");
        let store = Connection::connect_with(cluster.stores[0].address(), &credentials).await;
        let action = pinion_txn::lease::LeaseAction::Grant(std::time::Duration::from_mins(1));
        let grant = pinion_txn::lease::LeaseCall { action, user: String::new() };
        let said = store.unwrap().ask_txn(&grant).await.unwrap_err().to_string();
        assert!(said.contains("may not use leases"), "{said}");

        let scan = async |client: &Cluster| {
            client.snapshot(At::Now).await?.scan_page(&TxnRange::new(b"", b"")).await
        };
        assert_denied(scan(&nightly).await, "may not read");
        assert_eq!(scan(&nightly.for_backup()).await.unwrap().pairs.len(), 3);
        let app = connect(cluster, of(Kind::Client, "app")).await.unwrap().for_backup();
        assert_denied(scan(&app).await, "may not make backups");
        let range = pinion_client::WatchRange::txn(b"", b"");
        let watch = app.watch(&range, pinion_client::WatchFrom::Now).await;
        assert_denied(watch.map(drop), "may not make backups");
        assert_eq!(state(admin).await, before);
    });
}

#[test]
fn each_identity_is_refused_each_method_that_is_not_its_due() {
    let methods = methods();
    with_secure(1, async |cluster, admin| {
        admin.change_access(Change::SetUser("nobody".into(), [].into())).await.unwrap();
        add_backup_user(admin).await;
        let before = fill(admin).await;
        let identities = [
            ("anonymous", credentials(None)),
            ("nobody", of(Kind::Client, "nobody")),
            ("reader", of(Kind::Client, "reader")),
            ("app", of(Kind::Client, "app")),
            ("monitor", of(Kind::Monitor, "monitor")),
            ("nightly", of(Kind::Client, "nightly")),
            ("admin", of(Kind::Admin, "admin")),
            ("store", of(Kind::Store(StoreId(2)), "")),
        ];
        for (who, credentials) in identities {
            let mut wire = Wire::open(cluster.stores[0].address(), &credentials).await;
            let find = |name| methods.iter().find(|method| method.0 == name).unwrap();
            for (name, id, export, number) in ["Raw.get", "Admin.info", "Txn.get"].map(find) {
                let unasked = wire.call(*id, *export, *number).await.expect(name);
                assert!(unasked.contains("no such capability") || !is_due(who, name), "{unasked}");
            }
            let grants = "Pinion.raw Pinion.admin Pinion.txnKv Pinion.txn Pinion.watch Txn.begin \
                          Raw.bulkLoad";
            for (name, id, export, number) in grants.split(' ').map(find) {
                let refusal = wire.call(*id, *export, *number).await;
                assert_eq!(refusal.is_none(), is_due(who, name), "{who}, {name}: {refusal:?}");
            }
            for (name, id, export, number) in methods.iter().filter(|it| !is_due(who, &it.0)) {
                let refusal = wire.call(*id, *export, *number).await.unwrap_or_default();
                assert!(refusal.starts_with("permission denied: "), "{who}, {name}: {refusal}");
            }
            // A client of a later release learns that the store is too old, whatever its rights.
            let (_, id, export, _) = find("Admin.info");
            let unknown = wire.call(*id, *export, 999).await.unwrap();
            assert_eq!(unknown.contains("no such method"), who != "anonymous", "{who}: {unknown}");
        }
        assert_eq!(state(admin).await, before);
    });
}

#[test]
fn no_way_leads_to_the_keys_of_others() {
    with_secure(1, async |cluster, admin| {
        let before = fill(admin).await;
        let app = connect(cluster, of(Kind::Client, "app")).await.unwrap();
        let credentials = of(Kind::Client, "app");
        let store =
            Connection::connect_with(cluster.stores[1].address(), &credentials).await.unwrap();
        for (key, may_read) in [(b"a/1", false), (b"p/1", true)] {
            writes_are_denied(&app, &store, key).await;
            let (snapshot, next) = (app.snapshot(At::Now).await.unwrap(), [key, &[0][..]].concat());
            let scan = Scan { start: key.into(), end: next.clone(), limit: 9, ..Scan::default() };
            let forwarded = async |call| store.call(&RawRequest::new(call)).await.is_ok();
            let transaction = app.begin(TxnOptions::default()).await.unwrap();
            let reads = [
                app.get(FAMILY, key).await.is_ok(),
                forwarded(RawCall::Get { family: FAMILY, key: key.into() }).await,
                forwarded(RawCall::TimeToLive { family: FAMILY, key: key.into() }).await,
                forwarded(RawCall::Scan(scan)).await,
                app.region(key).await.is_ok(),
                snapshot.get(key).await.is_ok(),
                snapshot.scan_page(&TxnRange::new(key, &next)).await.is_ok(),
                transaction.get(key).await.is_ok(),
                transaction.scan_page(&TxnRange::new(key, &next)).await.is_ok(),
                app.history(key, 9).await.is_ok(),
                app.watch(&WatchRange::raw_key(key), WatchFrom::Now).await.is_ok(),
                app.watch(&WatchRange::txn_key(key), WatchFrom::Now).await.is_ok(),
            ];
            assert_eq!(reads, [may_read; 12]);
        }
        assert_denied(app.delete_range(FAMILY, b"m/", b"").await, "within one prefix");
        assert_denied(app.delete_txn_range(b"m/", b"p0").await, "within one prefix");
        assert_denied(app.raw_cursor(b"m/", b"m0").await, "Admin.open_raw_cursor");

        let monitor = connect(cluster, of(Kind::Monitor, "monitor")).await.unwrap();
        assert_eq!(monitor.unfinished_restores().await, Ok(Vec::new()));
        assert_denied(monitor.record_restore("x", true).await, "may not change");
        let setting = ChangeSetting { name: "merge_after".into(), value: Some(1) };
        assert_denied(monitor.settings(setting).await, "change settings");
        assert_denied(monitor.rules(ChangeRules::Remove("a".into())).await, "change settings");
        let option = RuleOptions::new("a");
        let watcher =
            Connection::connect_with(cluster.stores[0].address(), &of(Kind::Monitor, "m")).await;
        assert_denied(watcher.unwrap().ask(&option).await, "change settings");
        assert_eq!(state(admin).await, before);
    });
}

/// Each write also names a key of the user's own, where it can.
async fn writes_are_denied(app: &Cluster, store: &Connection, key: &[u8]) {
    let (why, mut puts) = ("user app may not", Operations::default());
    puts.put(FAMILY, b"m/2", b"", None);
    puts.put(FAMILY, key, b"", None);
    assert_denied(app.put(FAMILY, key, b"", None).await, why);
    assert_denied(app.delete(FAMILY, key).await, why);
    assert_denied(app.compare_and_swap(FAMILY, key, None, b"", None).await, why);
    assert_denied(app.batch(puts.clone()).await, why);
    assert_denied(app.batch_put(puts.clone()).await, why);
    let range =
        RawCall::DeleteRange { family: FAMILY, start: key.into(), end: [key, b"z"].concat() };
    assert_denied(store.call(&RawRequest::new(range)).await, why);
    let mut each = pinion_capnp::raw::OperationBatch::default();
    let region = app.region(b"m/2").await.unwrap().region;
    let context =
        pinion_capnp::Context { region: region.id, epoch: Some(region.epoch), ..<_>::default() };
    puts.iter().for_each(|put| each.operations.push(context, put));
    assert_denied(store.each(&each).await, why);
    let mut load = store.bulk_load(FAMILY, None).await.unwrap();
    load.put(&puts).await.unwrap();
    assert!(load.done().await.unwrap_err().to_string().contains("denied"));

    let own = || Changes::default().put(b"m/2", b"");
    assert_denied(app.atomic_write(own().delete(key)).await, why);
    assert_denied(app.atomic_write(own().compute(key, Operation::add(1))).await, why);
    let begin = async || app.begin(TxnOptions::default()).await.unwrap();
    assert_denied(begin().await.lock(&[key]).await, why);
    let transaction = begin().await;
    [b"m/2", key].iter().try_for_each(|key| transaction.put(key, &vec![0; 40_000])).unwrap();
    assert_denied(transaction.commit().await, why);
}
