//! What stops, pauses and one wrong clock do to keys, tokens, leases, backups and exports.
//!
//! In the [`campaign`], [`faults`] changes the machines while [`callers`] use the cluster.
//! [`lives`] judges each answer by the simulator's true time, and [`restores`] checks the backups
//! at the end.

mod callers;
mod campaign;
mod faults;
mod lives;
mod pauses;
mod restores;
mod wrong_clocks;

use crate::support::client::Client;
use crate::support::cluster::Cluster;
use crate::support::security::{add_user, connect, credentials, of, set_mode};
use crate::support::store::{GATES, REPLICAS, WITH_GATEWAYS};
use pinion_capnp::{Client as Connection, ClientError};
use pinion_client::{ColumnFamily, Error};
use pinion_runtime::sim::{Config, Simulation, run};
use pinion_runtime::sleep;
use pinion_security::table::Change;
use pinion_security::{Kind, Mode, Secret};
use std::net::SocketAddr;
use std::time::Duration;

const FAMILY: ColumnFamily = ColumnFamily::Default;
const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_mins(1);
const HOUR: Duration = Duration::from_hours(1);
const DAY: Duration = Duration::from_hours(24);
/// The user who has the tokens, and the prefix of its keys.
const USER: &str = "app";
const PREFIX: &str = "k/";

/// A world in which outages may last for days.
fn long_world(seed: u64) -> Config {
    Config { time_max: 400 * DAY, ..Config::new(seed) }
}

/// Starts stores that check identities.
fn start_secure<'a>(simulation: &'a Simulation, cores: &[u16]) -> Cluster<'a> {
    WITH_GATEWAYS.set(true);
    GATES.set(Some(Vec::new()));
    let cluster = Cluster::start(simulation, cores);
    cluster.wait_for_voters(REPLICAS);
    for mode in [Mode::Both, Mode::Tls] {
        (0..cores.len()).for_each(|index| set_mode(index, mode));
    }
    simulation.run_for(3 * SECOND);
    cluster
}

/// Runs a test with three secure stores and their administrator.
fn with_admin(seed: u64, test: impl AsyncFnOnce(&Cluster<'_>, &Client) + Send) {
    run(long_world(seed), |simulation| {
        let cluster = start_secure(simulation, &[2, 1, 1]);
        simulation.block_on(async {
            let admin = connect(&cluster, of(Kind::Admin, "admin")).await.unwrap();
            add_user(&admin, USER, &[], &[PREFIX]).await;
            test(&cluster, &admin).await;
        });
    });
}

async fn add_token(admin: &Client, name: &str, valid_for: Duration) -> Result<Secret, Error> {
    let token = Secret::new(name);
    let change = Change::AddToken {
        hash: token.hash(),
        user: Some(USER.into()),
        valid_for: Some(valid_for),
    };
    admin.change_access(change).await.map(|_| token)
}

async fn log_in(store: SocketAddr, token: &Secret) -> Result<Connection, ClientError> {
    Connection::connect_with(store, &credentials(None).with_token(token.clone())).await
}

/// Whether a store accepts a token. Asks again while the store cannot tell.
async fn accepts(store: SocketAddr, token: &Secret) -> bool {
    for _ in 0..300 {
        match log_in(store, token).await {
            Ok(_) => return true,
            Err(ClientError::Denied(_)) => return false,
            Err(_) => sleep(SECOND / 10).await,
        }
    }
    panic!("the store at {store} neither accepts nor refuses the token");
}
