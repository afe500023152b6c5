//! `pinion user`, `pinion role`, `pinion token` and `pinion quota`.

pub(super) mod left;
mod limits;
mod tokens;

use crate::cli::security::{AccessArguments, PrefixArguments, RoleCommand, UserCommand};
use anyhow::{Context as _, Result, ensure};
use pinion_client::{Cluster, Identity};
use pinion_console::connection::{ConnectArguments, block_on};
use pinion_console::failure::Failure;
use pinion_console::printer::{Output, json_line, line, print};
use pinion_console::table::Table as Columns;
use pinion_console::text::Notation;
use pinion_console::{exit, text};
use pinion_runtime::{sleep, wall_clock};
use pinion_security::table::{ADMIN, BACKUP, Change, MONITOR};
use pinion_security::{Access, Prefixes, Rights, Table, UserLimit};
use pinion_types::key::Escaped;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::process::ExitCode;
use std::time::Duration;

/// How long `user add` waits at most for this machine's clock to pass the name's removal.
const REMOVAL_WAIT_MAX: Duration = Duration::from_secs(2);

/// A subcommand of one of the four.
pub(crate) trait Command: clap::Subcommand + 'static {
    /// Does it, and prints its result.
    async fn run(self, cluster: &Cluster, connection: &ConnectArguments) -> Result<()>;
}

/// Runs a command.
pub(crate) fn run<C: Command>(arguments: AccessArguments<C>) -> Result<ExitCode> {
    let AccessArguments { connection, command } = arguments;
    block_on(async move { command.run(&connection.open().await?, &connection).await })?;
    Ok(ExitCode::SUCCESS)
}

impl Command for UserCommand {
    async fn run(self, cluster: &Cluster, connection: &ConnectArguments) -> Result<()> {
        let output = connection.output;
        let (name, roles, earlier) = match self {
            Self::Whoami => return whoami(cluster, output).await,
            Self::List => {
                return list_users(&cluster.change_access(Change::None).await?, None, output);
            }
            Self::Limit(arguments) => return limits::limit_user(cluster, arguments, output).await,
            Self::Remove { name } => return remove_user(cluster, &name, output).await,
            Self::Set { name, roles } => {
                let earlier = cluster.change_access(Change::None).await?.users.remove(&name);
                ensure!(earlier.is_some(), "there is no user {}", text::name(&name));
                (name, roles.into_iter().collect(), earlier)
            }
            Self::Add { name, roles, keys } => {
                let roles = prepare_user(cluster, &name, roles, prefixes(&keys)?).await?;
                (name, roles, None)
            }
        };
        let table = cluster.change_access(Change::SetUser(name.clone(), roles)).await?;
        list_users(&table, Some(&name), output)?;
        limits::note_if_ignored(&table, &name);
        left::say(cluster, left::after_new_roles(&table, &name, &earlier.unwrap_or_default()))
            .await;
        Ok(())
    }
}

async fn remove_user(cluster: &Cluster, name: &str, output: Output) -> Result<()> {
    let begun = wall_clock();
    let table = cluster.change_access(Change::RemoveUser(name.to_owned())).await?;
    removed("user", name, output)?;
    // This machine may have signed the certificates, by a clock that is ahead of the cluster's.
    let own = cluster.certificate().and_then(|own| own.organization);
    if table
        .removed_at(own.as_deref(), name)
        .is_none_or(|time| time.as_millis() < begun.as_millis())
    {
        let revoked = cluster.change_access(Change::revoke_user(own.as_deref(), name, begun)).await;
        revoked.context("its certificates may work again if the name is used again")?;
    }
    left::say(cluster, left::after_user_removal(&table, name)).await;
    Ok(())
}

/// Waits for the second after a removal. The certificates of other authorities have whole seconds,
/// so one of the same second would count as the removed user's.
async fn outlast_removal(table: &Table, name: &str) {
    if let Some(removed) = table.removed_at(None, name) {
        let next_second = Duration::from_secs(removed.as_secs() + 1);
        sleep(next_second.saturating_sub(wall_clock()).min(REMOVAL_WAIT_MAX)).await;
    }
}

/// Checks a new user, and makes its own role if it has keys. Returns all its roles.
async fn prepare_user(
    cluster: &Cluster,
    name: &str,
    roles: Vec<String>,
    keys: Prefixes,
) -> Result<BTreeSet<String>> {
    let (table, shown) = (cluster.change_access(Change::None).await?, text::name(name));
    ensure!(!table.users.contains_key(name), "user {shown} exists: `pinion user set` changes it");
    outlast_removal(&table, name).await;
    let mut roles = BTreeSet::from_iter(roles);
    if keys == Prefixes::default() {
        return Ok(roles);
    }
    ensure!(
        table.roles.get(name).is_none_or(|there| *there == keys),
        "the role {shown} exists with other prefixes: give it with --role, or remove it"
    );
    roles.insert(name.to_owned());
    // No role is left over if the user is refused.
    let role = Change::SetRole(name.to_owned(), keys);
    let now = pinion_types::TimeBounds::default();
    table.changed(&role, now)?.changed(&Change::SetUser(name.to_owned(), roles.clone()), now)?;
    cluster.change_access(role).await?;
    Ok(roles)
}

impl Command for RoleCommand {
    async fn run(self, cluster: &Cluster, connection: &ConnectArguments) -> Result<()> {
        let output = connection.output;
        match self {
            Self::List => {
                list_roles(cluster.change_access(Change::None).await?.roles.iter(), output)
            }
            Self::Set { name, keys } => {
                let change = Change::SetRole(name.clone(), prefixes(&keys)?);
                let earlier = cluster.change_access(Change::None).await?.roles.remove(&name);
                let table = cluster.change_access(change).await?;
                list_roles(table.roles.get_key_value(&name).into_iter(), output)?;
                let earlier = earlier.unwrap_or_default();
                left::say(cluster, left::after_new_prefixes(&table, &name, &earlier)).await;
                Ok(())
            }
            Self::Remove { name } => {
                let table = cluster.change_access(Change::RemoveRole(name.clone())).await?;
                removed("role", &name, output)?;
                left::say(cluster, left::of_user(&table, &name).into_iter().collect()).await;
                Ok(())
            }
        }
    }
}

fn prefixes(PrefixArguments { read, write, hex }: &PrefixArguments) -> Result<Prefixes> {
    let all = |list: &[std::ffi::OsString]| {
        let all: Result<Vec<_>> = list.iter().map(|it| Notation::new(*hex).argument(it)).collect();
        all.map_err(|error| Failure::new(exit::USAGE, format!("{error:#}")))
    };
    Ok(Prefixes::new(all(read)?, all(write)?))
}

fn removed(what: &str, name: &str, output: Output) -> Result<()> {
    match output {
        Output::Json => json_line(&json!({ what: name, "removed": true })),
        Output::Plain => line(format!("removed {what} {name}").as_bytes()),
    }
}

/// Prints rows: as a table, or each as an object.
fn list(
    headings: &[&str],
    rows: impl Iterator<Item = (Vec<String>, Value)>,
    output: Output,
) -> Result<()> {
    let mut columns = Columns::new(headings);
    for (fields, object) in rows {
        match output {
            Output::Json => json_line(&object)?,
            Output::Plain => columns.row(fields),
        }
    }
    if output == Output::Plain { print(columns.text().as_bytes()) } else { Ok(()) }
}

/// Prints one user, or all.
fn list_users(table: &Table, only: Option<&str>, output: Output) -> Result<()> {
    let users = table.users.iter().filter(|(name, _)| only.is_none_or(|only| only == *name));
    let row = |(name, roles): (&String, &BTreeSet<String>)| {
        let listed = roles.iter().map(String::as_str).collect::<Vec<_>>().join(", ");
        let applies = table.limit_of(name).is_some();
        let (cell, limit) = limits::limit_row(table.limits.get(name).copied(), applies);
        (vec![name.clone(), listed, cell], json!({ "user": name, "roles": roles, "limit": limit }))
    };
    list(&["user", "roles", "limit"], users.map(row), output)
}

fn list_roles<'a>(
    roles: impl Iterator<Item = (&'a String, &'a Prefixes)>,
    output: Output,
) -> Result<()> {
    list(&["role", "read", "write"], roles.map(|(name, keys)| keys_row("role", name, keys)), output)
}

fn keys_row(what: &str, name: &str, keys: &Prefixes) -> (Vec<String>, Value) {
    let [read, write] = [Access::Read, Access::Write].map(|access| {
        keys.list(access).iter().map(|prefix| Escaped(prefix).to_string()).collect::<Vec<_>>()
    });
    let quoted =
        |list: &[String]| list.iter().map(|it| format!("\"{it}\"")).collect::<Vec<_>>().join(" ");
    let fields = vec![text::name(name), quoted(&read), quoted(&write)];
    (fields, json!({ what: name, "read": read, "write": write }))
}

async fn whoami(cluster: &Cluster, output: Output) -> Result<()> {
    let Identity { name, rights } = &cluster.identity().await?;
    let all = Prefixes::new(Vec::new(), vec![Vec::new(); rights.has_all_keys().into()]);
    let (mut fields, mut object) = keys_row("name", name, rights.prefixes().unwrap_or(&all));
    let role = match rights {
        Rights::Admin | Rights::Unchecked => Some(ADMIN),
        other => other.is_monitor().then_some(MONITOR),
    };
    let backup = rights.is_backup_user().then_some(BACKUP);
    fields.push(role.into_iter().chain(backup).collect::<Vec<_>>().join(", "));
    object["role"] = role.or(backup).into();
    object["makes_backups"] = (role == Some(ADMIN) || backup.is_some()).into();
    let own = Some(cluster.own_limit().await?).filter(|limit| *limit != UserLimit::default());
    let (cell, limit) = limits::limit_row(own, true);
    fields.push(cell);
    object["limit"] = limit;
    list(&["name", "read", "write", "role", "limit"], [(fields, object)].into_iter(), output)
}
