//! `pinion lease`: grants, prolongs, revokes and shows leases.

use super::txn::{TxnContext, explain};
use crate::cli::lease::{LeaseArguments, LeaseCommand};
use pinion_client::{Error, Leader, LeaseId, LeaseInfo};
use pinion_console::connection::block_on;
use pinion_console::exit;
use pinion_console::failure::{Failure, warn_promptly};
use pinion_console::printer::{Output, Printer, json_line, line};
use pinion_console::text::{Notation, excerpt, name};
use pinion_runtime::{now, sleep};
use serde_json::{Value, json};
use std::process::ExitCode;
use std::time::Duration;

/// The pause after a keep-alive without an answer.
const AFTER_FAILURE: Duration = Duration::from_millis(200);

/// Runs the mode.
pub(crate) fn run(arguments: LeaseArguments) -> anyhow::Result<ExitCode> {
    let LeaseArguments { connection, hex, command } = arguments;
    let notation = Notation::new(hex);
    check(&command, notation).map_err(|error| Failure::new(exit::USAGE, format!("{error:#}")))?;
    block_on(async move {
        let call = TxnContext::open(&connection, notation).await?;
        let ended = answer(&call, command).await;
        call.finish_cleanups().await;
        ended.map(|()| ExitCode::SUCCESS).map_err(|error| explain(error, &connection, notation))
    })
}

/// Refuses a command whose key or value is not in the notation.
pub(super) fn check(command: &LeaseCommand, notation: Notation) -> anyhow::Result<()> {
    let key = match command {
        LeaseCommand::Show { key: Some(key), .. } | LeaseCommand::Leader { key } => key,
        LeaseCommand::Proclaim { key, value, .. } => notation.argument(value).map(|_| key)?,
        _ => return Ok(()),
    };
    anyhow::ensure!(!notation.argument(key)?.is_empty(), "the key is empty");
    Ok(())
}

/// Does a command, and prints its answer.
pub(super) async fn answer(call: &TxnContext, command: LeaseCommand) -> anyhow::Result<()> {
    let TxnContext { client, printer, .. } = call;
    let missing = |key: &[u8], what: &str| {
        Failure::new(exit::NOT_FOUND, format!("the key {} {what}", excerpt(key)))
    };
    match command {
        LeaseCommand::Grant { ttl } => {
            let id = client.grant_lease(ttl).await?;
            match printer.output {
                Output::Json => json_line(&grant_json(id, ttl)),
                Output::Plain => line(id.to_string().as_bytes()),
            }
        }
        LeaseCommand::KeepAlive { ids, once } => keep_alive(call, &ids, once).await,
        LeaseCommand::Revoke { id } => {
            client.revoke_lease(id).await?;
            printer.done().map(drop)
        }
        LeaseCommand::Show { id: Some(id), .. } => {
            print(printer, &client.describe_lease(id).await?, true)
        }
        LeaseCommand::Show { id: None, key } => {
            let key = printer.notation.argument(&key.unwrap_or_default())?;
            let none = || missing(&key, "belongs to no active lease that you may use");
            print(printer, &client.lease_of(&key).await?.ok_or_else(none)?, true)
        }
        LeaseCommand::Proclaim { id, key, value } => {
            let key = printer.notation.argument(&key)?;
            if !client.proclaim(&key, id, &printer.notation.argument(&value)?).await? {
                return Err(missing(&key, &format!("does not belong to lease {id}")).into());
            }
            printer.done().map(drop)
        }
        LeaseCommand::Leader { key } => {
            let key = printer.notation.argument(&key)?;
            let leader =
                client.leader(&key).await?.ok_or_else(|| missing(&key, "has no holder"))?;
            print_leader(printer, &leader)
        }
        LeaseCommand::List => {
            client.leases().await?.iter().try_for_each(|lease| print(printer, lease, false))
        }
    }
}

/// Prolongs leases after each third of the shortest time to live. It prints only the first answer:
/// a pipe that nobody reads must not stop it.
async fn keep_alive(call: &TxnContext, ids: &[LeaseId], once: bool) -> anyhow::Result<()> {
    let (mut sent, mut every) = (now(), Duration::MAX);
    let states = call.client.keep_alive(ids).await?;
    for lease in states.iter().flatten() {
        every = every.min(lease.ttl / 3);
        print(&call.printer, lease, false)?;
    }
    states.into_iter().try_for_each(|state| state.map(drop)).map_err(Error::Lease)?;
    if once {
        return Ok(());
    }
    let mut pause = every;
    loop {
        sleep(pause.saturating_sub(sent.elapsed())).await;
        sent = now();
        pause = match call.client.keep_alive(ids).await {
            Ok(states) => {
                states.into_iter().try_for_each(|state| state.map(drop)).map_err(Error::Lease)?;
                every
            }
            // Leases outlast a time in which the whole cluster is away.
            Err(
                error @ (Error::TimedOut { .. }
                | Error::Unreachable { .. }
                | Error::Undetermined(_)),
            ) => {
                warn_promptly(format_args!("still trying to renew: {error}"));
                AFTER_FAILURE
            }
            Err(error) => return Err(error.into()),
        };
    }
}

fn print(printer: &Printer, lease: &LeaseInfo, with_keys: bool) -> anyhow::Result<()> {
    let LeaseInfo { id, ttl, left, owner, keys, .. } = lease;
    let owner = Some(owner.as_str()).filter(|owner| !owner.is_empty());
    if printer.output == Output::Json {
        let mut object = grant_json(*id, *ttl);
        object["left_ms"] = json!(left.as_millis());
        object["owner"] = json!(owner);
        if with_keys {
            object["keys"] = keys.iter().map(|key| printer.show(key)).collect();
        }
        return json_line(&object);
    }
    let (ttl, left, owner) = (ttl.as_millis(), left.as_millis(), name(owner.unwrap_or("-")));
    line(format!("{id}\t{ttl}ms\t{left}ms\t{owner}").as_bytes())?;
    keys.iter().try_for_each(|key| line(printer.show(key).as_bytes()))
}

fn print_leader(printer: &Printer, Leader { value, fence, .. }: &Leader) -> anyhow::Result<()> {
    let value = printer.show(value);
    match printer.output {
        Output::Json => {
            json_line(&json!({"fence": fence, "fence_string": fence.to_string(), "value": value}))
        }
        Output::Plain => line(format!("{fence}\t{value}").as_bytes()),
    }
}

fn grant_json(id: LeaseId, ttl: Duration) -> Value {
    json!({"id": u64::from(id), "id_string": id.to_string(), "ttl_ms": ttl.as_millis()})
}
