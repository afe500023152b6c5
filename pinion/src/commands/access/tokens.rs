//! `pinion token`.

use super::{Command, left, list, removed};
use crate::cli::security::{TokenArguments, TokenCommand};
use anyhow::{Context as _, Result, ensure};
use pinion_client::Cluster;
use pinion_console::connection::ConnectArguments;
use pinion_console::exit;
use pinion_console::failure::Failure;
use pinion_console::printer::{Output, json_line, line};
use pinion_security::table::{Change, Token};
use pinion_security::{Certificate, Digest, Folder, JoinToken, Secret, utc};
use serde_json::{Value, json};
use std::time::Duration;

/// How long a join token is valid by default.
const JOIN_VALID_FOR: Duration = Duration::from_mins(15);

impl Command for TokenCommand {
    async fn run(self, cluster: &Cluster, connection: &ConnectArguments) -> Result<()> {
        match self {
            Self::Create(arguments) => create(cluster, connection, &arguments).await,
            Self::Revoke { id } => {
                let id = u64::from_str_radix(&id, 16).map_err(|_| {
                    // It may be the token itself, so the message does not repeat it.
                    Failure::new(exit::USAGE, "give the id that `pinion token list` shows")
                })?;
                let earlier = cluster.change_access(Change::None).await?.tokens;
                let token = earlier.into_iter().find(|(hash, _)| hash.id() == id);
                let table = cluster.change_access(Change::RemoveToken(id)).await?;
                removed("token", &format!("{id:016x}"), connection.output)?;
                let now = left::time(cluster).await;
                let notes = token.map(|(_, token)| left::after_token_removal(&table, &token, now));
                left::say(cluster, notes.unwrap_or_default()).await;
                Ok(())
            }
            Self::List => {
                let tokens = cluster.change_access(Change::None).await?.tokens;
                list(&["id", "for", "expires"], tokens.iter().map(row), connection.output)
            }
        }
    }
}

fn row((hash, token): (&Digest, &Token)) -> (Vec<String>, Value) {
    let (id, expires) =
        (format!("{:016x}", hash.id()), token.expires.map(|time| utc(time.since_epoch())));
    let store = token.spent.map(|(store, _)| store.0);
    let owner = match (&token.user, store) {
        (Some(user), _) => format!("user {user}"),
        (None, Some(store)) => format!("store {store}, spent"),
        (None, None) => "a new store".to_owned(),
    };
    let object = json!({ "id": id, "user": token.user, "store": store, "expires": expires });
    (vec![id, owner, expires.unwrap_or_else(|| "never".to_owned())], object)
}

async fn create(
    cluster: &Cluster,
    connection: &ConnectArguments,
    arguments: &TokenArguments,
) -> Result<()> {
    let authorities = connection.identity.credentials()?.authorities();
    let needs_certs = "give --certs: the token's owner needs the cluster's authority";
    let folder = arguments.out.as_ref().map(Folder::new);
    if let Some(folder) = &folder {
        ensure!(!authorities.is_empty(), needs_certs);
        let is_taken = folder.has(Folder::CHAIN) || folder.has(Folder::TOKEN);
        ensure!(!is_taken, "{} has an identity already", folder.path().display());
    }
    let mut authority = None;
    if arguments.join {
        authority = Some(issuer(cluster, &authorities).await?.context(needs_certs)?);
    }
    for _ in 0..arguments.count {
        let token = authority.map_or_else(Secret::generate, |it| JoinToken::generate(it).secret);
        let valid_for = arguments.valid_for.or(authority.map(|_| JOIN_VALID_FOR));
        let (hash, user) = (token.hash(), arguments.user.clone());
        cluster.change_access(Change::AddToken { hash, user, valid_for }).await?;
        let id = format!("{:016x}", hash.id());
        if let Some(folder) = &folder {
            folder.write_certificates(Folder::AUTHORITIES, &authorities)?;
            folder.write(Folder::TOKEN, format!("{}\n", token.reveal()))?;
        }
        let shown = folder.is_none().then(|| token.reveal());
        match (connection.output, shown) {
            (Output::Json, _) => json_line(&json!({ "id": id, "token": shown }))?,
            (Output::Plain, Some(token)) => line(token.as_bytes())?,
            (Output::Plain, None) => line(format!("wrote token {id}").as_bytes())?,
        }
    }
    Ok(())
}

/// The fingerprint of the authority by which a new store knows the stores that can sign.
async fn issuer(cluster: &Cluster, authorities: &[Certificate]) -> Result<Option<Digest>> {
    let Some(first) = authorities.first() else { return Ok(None) };
    for record in cluster.stores().await?.into_iter().filter(|it| !it.addresses.is_empty()) {
        match cluster.security(record.id).await {
            Ok(state) if state.signs => {
                let issuer = authorities.iter().find(|authority| authority.name == state.issuer);
                return Ok(Some(issuer.unwrap_or(first).fingerprint));
            }
            Err(denied @ pinion_client::Error::Denied(_)) => return Err(denied.into()),
            _ => {}
        }
    }
    anyhow::bail!(
        "no store that answers has the authority's key: give the new store a certificate with \
         `pinion cert store`, or another store the key with `pinion cert store --with-authority`"
    )
}
