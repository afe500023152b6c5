//! Three stores go from plain to TLS, and to a new authority, under load.

use super::{Home, wait_for};
use crate::cluster::three;
use pinion_client::{At, Changes, Client, ColumnFamily, Credentials, Operation, Options};
use std::fs;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

const FOLDERS: &str = "1/certs 2/certs 3/certs caller";

/// Writes until it is told to end. Each write must succeed, and must be there afterwards.
fn write(client: &Client, caller: u8, (writes, ends): &(AtomicU64, AtomicBool)) {
    let (client, mut count) = (client.blocking(), 0_u64);
    let key = |count: u64| [&[caller][..], &count.to_be_bytes()].concat();
    while !ends.load(Relaxed) {
        client.put(ColumnFamily::Default, &key(count), b"", None).unwrap();
        client.atomic_write(Changes::default().compute(&[caller], Operation::add(1))).unwrap();
        count += 1;
        writes.fetch_add(1, Relaxed);
    }
    assert!((0..count).all(|it| client.get(ColumnFamily::Default, &key(it)).unwrap().is_some()));
    let counted = client.read(At::Now, async move |snapshot| snapshot.get(&[caller]).await);
    assert_eq!(counted.unwrap().unwrap(), count.to_string());
}

fn change(home: &Home, go_on: impl Fn()) {
    for store in 1..=3 {
        home.done(&format!("cert store {store} --out {store}/certs --allow-plain --certs old"));
        go_on();
    }
    home.wait_for_stores("old", |store| store["takes_tls"] == true);
    assert!(home.done("cluster status --wait --timeout 60s").contains("also accepts connections"));
    for folder in FOLDERS.split(' ') {
        fs::remove_file(home.path().join(folder).join("allow-plain")).unwrap();
        go_on();
    }
    home.wait_for_stores("old", |it| it["takes_plain"] == false && it["plain_connections"] == 0);
    home.refused("raw get k", &["takes only TLS"]);

    home.done("cert authority new --replaces old");
    home.done(&format!("cert trust old {FOLDERS} --certs new"));
    home.wait_for_stores("old", |store| store["authorities"] == 2);
    home.refused(&format!("cert trust --only {FOLDERS} --certs new"), &["renew it first"]);
    for store in 1..=3 {
        home.done(&format!("cert store {store} --out {store}/certs --certs new"));
        go_on();
    }
    home.done("cert admin caller --out caller --certs new");
    let shown = home.done("cert show new --output json");
    let own: serde_json::Value = shown.lines().next().unwrap().parse().unwrap();
    home.wait_for_stores("new", |store| store["issuer"] == own["issuer"]);
    home.done(&format!("cert trust --only new {FOLDERS} --certs new"));
    home.wait_for_stores("new", |store| store["authorities"] == 1);
    go_on();
    home.refused("raw get k --certs old", &["refuses this end's certificate"]);
}

#[test]
fn no_call_fails_and_no_write_is_lost() {
    /// Ends the callers, even if the change fails.
    struct StopGuard<'a>(&'a AtomicBool);
    impl Drop for StopGuard<'_> {
        fn drop(&mut self) {
            self.0.store(true, Relaxed);
        }
    }
    let mut home = Home::new();
    let stores = three(home.path());
    home.address.clone_from(&stores[0].address);
    home.done("cert authority old --allow-plain");
    home.done("cert admin caller --out caller --allow-plain --certs old");
    let builder = Client::builder(stores.iter().map(|store| &store.address));
    let options = Options { call_timeout: Duration::from_mins(1), ..Options::default() };
    let credentials = Credentials::open(home.path().join("caller")).unwrap();
    let client = builder.options(options).credentials(credentials).connect_blocking().unwrap();
    let state = (AtomicU64::new(0), AtomicBool::new(false));
    std::thread::scope(|scope| {
        let (client, state, _ends) = (&client, &state, StopGuard(&state.1));
        for caller in 0..4 {
            scope.spawn(move || write(client, caller, state));
        }
        change(&home, || {
            let before = state.0.load(Relaxed);
            wait_for(|| state.0.load(Relaxed) > before + 100);
        });
    });
}
