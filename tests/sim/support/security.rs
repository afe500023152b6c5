//! The identities and users of simulated clusters, which have no encryption.

use super::cluster::{Cluster, Store};
use super::store::GATES;
use pinion_client::{Cluster as Client, Error, Options};
use pinion_security::table::Change;
use pinion_security::{Credentials, Gate, Kind, Mode, Prefixes, Subject};

pub(crate) fn gates() -> Vec<Gate> {
    GATES.with_borrow(|gates| gates.iter().flatten().map(|(_, gate)| gate.clone()).collect())
}

pub(crate) fn subject(kind: Kind, name: &str) -> Subject {
    Subject::new("test", kind, name).unwrap()
}

pub(crate) fn credentials(subject: Option<Subject>) -> Credentials {
    let credentials = Credentials::default();
    credentials.simulate(subject, Mode::Tls);
    credentials
}

pub(crate) fn of(kind: Kind, name: &str) -> Credentials {
    credentials(Some(subject(kind, name)))
}

pub(crate) fn set_mode(index: usize, mode: Mode) {
    gates()[index].credentials().simulate(Some(subject(Kind::Store(Store::id(index)), "")), mode);
}

pub(crate) async fn connect(
    cluster: &Cluster<'_>,
    credentials: Credentials,
) -> Result<Client, Error> {
    let addresses: Vec<_> = cluster.stores.iter().map(Store::address).collect();
    Client::connect_with(&addresses, Options::default(), credentials).await
}

pub(crate) async fn add_user(admin: &Client, name: &str, read: &[&str], write: &[&str]) {
    let list = |list: &[&str]| list.iter().map(|prefix| prefix.as_bytes().to_vec()).collect();
    let keys = Prefixes::new(list(read), list(write));
    admin.change_access(Change::SetRole(name.into(), keys)).await.unwrap();
    admin.change_access(Change::SetUser(name.into(), [name.into()].into())).await.unwrap();
}
