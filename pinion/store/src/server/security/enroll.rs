//! A new store spends its join token for a certificate.
//!
//! It waits without a bound for a store that does not answer, because that may be a founder that
//! starts late. Stores that answer and cannot sign get a few rounds, and a refused token none.

use super::hosts;
use crate::config::Config;
use crate::server::{Process, data_dir};
use anyhow::{Context as _, Result, bail, ensure};
use futures_util::future::select;
use pinion_capnp::identity::{Enroll, Enrolled};
use pinion_capnp::{Client, ClientError};
use pinion_runtime::net::resolve;
use pinion_runtime::time::timeout;
use pinion_runtime::{sleep, wall_clock};
use pinion_security::{Certificate, Chain, Credentials, Folder, JoinToken};
use std::cell::RefCell;
use std::pin::pin;
use std::time::Duration;

/// Rounds through the stores of `--join` at most, unless the store waits for a late one.
const ROUNDS_MAX: usize = 10;
/// The pause between two rounds.
const PAUSE: Duration = Duration::from_millis(500);
/// The time for the lookup of one name, and for one address.
const ASK_MAX: Duration = Duration::from_secs(8);
/// When the log first says that the store waits, and how often after that.
const SAY_AFTER: Duration = Duration::from_secs(1);
const SAY_EVERY: Duration = Duration::from_secs(10);

/// What the failure of one store means for the others. The later variants say more.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Outlook {
    /// It has not answered, and may be the one that can sign.
    Silent,
    /// It will never sign, but another store may.
    LacksKey,
    /// It does not agree on TLS, as a store of another cluster.
    Foreign,
    /// It may be able to sign later.
    Busy,
    /// No store will take the token.
    Refused,
}

/// Gets the store's certificate. The key is durable before the token is spent, so the store can ask
/// again after a crash.
pub(super) async fn enroll(
    config: &Config,
    folder: &Folder,
    token: &JoinToken,
    process: Process,
) -> Result<()> {
    ensure!(!config.join.is_empty(), "--join-token needs --join");
    ensure!(
        !data_dir::is_of_a_member(&config.data_dir).await,
        "--join-token is for a new store, and this one belongs to a cluster: give it its \
         certificate with `pinion cert store`"
    );
    let public_key = folder.own_key()?.public();
    let call = Enroll { token: token.secret.clone(), public_key, hosts: hosts(config) };
    let (stores, credentials) = (&config.join.0, Credentials::pinned(token.authority));
    let causes = RefCell::new(stores.iter().map(|it| format!("{it}: no answer yet")).collect());
    let asked = pin!(ask_all(stores, &call, &credentials, process, &causes));
    let (answer, _) = select(asked, pin!(say_waiting(&causes))).await.factor_first();
    let Enrolled { certificate, authorities } = answer.context("cannot get a certificate")?;
    let read = |pem: &str| Certificate::all_of(pem.as_bytes()).context("the cluster's answer");
    let authorities = read(&authorities)?;
    let chain = Chain::new(read(&certificate)?, &authorities, wall_clock());
    folder.write_certificates(Folder::AUTHORITIES, &authorities)?;
    folder.write_certificates(Folder::CHAIN, &chain.with_intermediates())?;
    log::info!("the store's certificates are in {}", folder.path().display());
    Ok(())
}

/// Logs the causes until it is dropped.
async fn say_waiting<T>(causes: &RefCell<Vec<String>>) -> T {
    sleep(SAY_AFTER).await;
    loop {
        log::warn!(
            "waiting for a store that signs the certificate: {}",
            causes.borrow().join("; ")
        );
        sleep(SAY_EVERY).await;
    }
}

/// Asks the stores in turn, and again while one may still sign. `causes` gets the last failure of
/// each.
async fn ask_all(
    stores: &[String],
    call: &Enroll,
    credentials: &Credentials,
    process: Process,
    causes: &RefCell<Vec<String>>,
) -> Result<Enrolled> {
    let mut rounds = 0;
    loop {
        let mut outlooks = Vec::new();
        for (index, name) in stores.iter().enumerate() {
            let error = match ask(name, call, credentials).await {
                Ok(enrolled) => return Ok(enrolled),
                Err(error) => error,
            };
            causes.borrow_mut()[index] = explain(name, &error);
            outlooks.push(Outlook::of(&error));
        }
        let has = |outlook| outlooks.contains(&outlook);
        let waits = process == Process::Own && has(Outlook::Silent) && !has(Outlook::Foreign);
        rounds = if waits { 0 } else { rounds + 1 };
        let has_hope = has(Outlook::Silent) || has(Outlook::Busy);
        if has(Outlook::Refused) || !has_hope || rounds == ROUNDS_MAX {
            bail!(causes.borrow().join("; "));
        }
        sleep(PAUSE).await;
    }
}

/// Asks each address of a name. Returns the failure that says most, if none signs.
async fn ask(
    name: &str,
    call: &Enroll,
    credentials: &Credentials,
) -> Result<Enrolled, ClientError> {
    let mut failure = ClientError::Io("it has no address".to_owned());
    for address in timeout(ASK_MAX, resolve(name)).await.ok_or(ClientError::TimedOut(ASK_MAX))?? {
        let ask =
            async { Client::connect_with(address, credentials).await?.ask_bootstrap(call).await };
        match timeout(ASK_MAX, ask).await.unwrap_or(Err(ClientError::TimedOut(ASK_MAX))) {
            Ok(enrolled) => return Ok(enrolled),
            Err(error) if Outlook::of(&error) >= Outlook::of(&failure) => failure = error,
            Err(_) => {}
        }
    }
    Err(failure)
}

fn explain(name: &str, error: &ClientError) -> String {
    match error {
        ClientError::Overloaded(_) | ClientError::RightsChanged => format!(
            "{name} cannot check the token now: start a majority of the stores, and try again"
        ),
        ClientError::TimedOut(time) => format!("{name}: no answer within {time:?}"),
        why => format!("{name}: {why}"),
    }
}

impl Outlook {
    fn of(error: &ClientError) -> Self {
        match error {
            ClientError::Io(_)
            | ClientError::StoppedDuringCall
            | ClientError::Closed(_)
            | ClientError::TimedOut(_) => Self::Silent,
            ClientError::NoAuthorityKey(_) => Self::LacksKey,
            ClientError::Denied(_) => Self::Refused,
            ClientError::Tls(_) => Self::Foreign,
            _ => Self::Busy,
        }
    }
}
