//! `pinion cert`: makes, shows and revokes certificates.

use super::connection::block_on;
use super::printer::{json_line, line};
use crate::certs::{Signer, cluster_of};
use crate::cli::exit;
use crate::cli::raw::{ConnectArguments, Output};
use crate::cli::security::{
    AuthorityArguments, CertArguments, CertCommand, NamedArguments, SignArguments,
};
use crate::failure::Failure;
use anyhow::{Context as _, Result, ensure};
use pinion_security::table::Change;
use pinion_security::{Certificate, Credentials, Digest, Folder, Key, Kind, utc};
use pinion_types::StoreId;
use serde_json::json;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

/// Runs a command of `pinion cert`.
pub(crate) fn run(CertArguments { connection, command }: CertArguments) -> Result<ExitCode> {
    let own = || {
        let missing = "give --certs DIR, or PINION_CERTS: the folder of your certificates";
        let folder = connection.identity.certs.as_ref().map(Folder::new);
        folder.ok_or_else(|| Failure::new(exit::USAGE, missing))
    };
    let named = |kind, NamedArguments { name, output }| {
        sign(&Signer::open(&own()?)?, (kind, &name), &[], &output).map(|()| output.out)
    };
    let shown = match command {
        CertCommand::Authority(arguments) => authority(&arguments).map(|()| arguments.folder)?,
        CertCommand::Store { id, hosts, with_authority, output } => {
            let (signer, folder) = (Signer::open(&own()?)?, Folder::new(&output.out));
            sign(&signer, (Kind::Store(StoreId(id)), ""), &hosts, &output)?;
            if with_authority || folder.has(Folder::AUTHORITY_KEY) {
                folder.write_authority_key(&signer.authority)?;
            }
            output.out
        }
        CertCommand::Admin(arguments) => named(Kind::Admin, arguments)?,
        CertCommand::Monitor(arguments) => named(Kind::Monitor, arguments)?,
        CertCommand::Client(arguments) => named(Kind::Client, arguments)?,
        CertCommand::Trust { folders, only } => {
            return trust(&own()?, &folders, only).map(|()| ExitCode::SUCCESS);
        }
        CertCommand::Show { folder } => {
            let folder = folder.map_or_else(own, |path| Ok(Folder::new(path)))?;
            show(&folder, connection.output)?;
            return Ok(Credentials::open(folder.path()).map(|_| ExitCode::SUCCESS)?);
        }
        CertCommand::Revoke { certificate } => {
            return revoke(connection, &certificate).map(|()| ExitCode::SUCCESS);
        }
    };
    show(&Folder::new(shown), connection.output).map(|()| ExitCode::SUCCESS)
}

fn authority(arguments: &AuthorityArguments) -> Result<()> {
    let folder = Folder::new(&arguments.folder);
    let (name, others) = match arguments.replaces.as_ref().map(Folder::new) {
        Some(old) => (Some(cluster_of(&old)?), old.certificates(Folder::AUTHORITIES)?),
        None => (arguments.name.clone(), Vec::new()),
    };
    Signer::create(&folder, name.as_deref(), others, arguments.valid_for)?;
    allow_plain(&folder, arguments.allow_plain)
}

fn sign(
    signer: &Signer,
    (kind, name): (Kind, &str),
    hosts: &[String],
    output: &SignArguments,
) -> Result<()> {
    let subject = signer.subject(kind, name);
    let subject = subject.map_err(|error| Failure::new(exit::USAGE, error.to_string()))?;
    let folder = Folder::new(&output.out);
    // A store that runs must not see its certificate before this file.
    allow_plain(&folder, output.allow_plain && !folder.has(Folder::CHAIN))?;
    let new_key = output.new_key.then(Key::generate).transpose()?;
    signer.sign(&folder, &subject, hosts, output.valid_for, new_key.as_ref())?;
    allow_plain(&folder, output.allow_plain)
}

fn allow_plain(folder: &Folder, is_wanted: bool) -> Result<()> {
    let text = "While this file exists, connections without TLS are made and taken too.\n";
    Ok(if is_wanted { folder.write(Folder::ALLOW_PLAIN, text) } else { Ok(()) }?)
}

/// Checks all folders before it changes one.
fn trust(own: &Folder, folders: &[PathBuf], only: bool) -> Result<()> {
    let trusted = match only {
        true => vec![own.authority()?.certificate().clone()],
        false => own.certificates(Folder::AUTHORITIES)?,
    };
    for folder in folders.iter().map(Folder::new) {
        folder.certificates(Folder::AUTHORITIES)?;
        let chain =
            if folder.has(Folder::CHAIN) { folder.certificates(Folder::CHAIN)? } else { vec![] };
        let is_signed = |it: &Certificate| trusted.iter().any(|by| by.name == it.issuer);
        ensure!(
            chain.is_empty() || chain.iter().any(is_signed),
            "the certificate in {} is of another authority: renew it first; nothing was changed",
            folder.path().display()
        );
    }
    for folder in folders.iter().map(Folder::new) {
        folder.write_certificates(Folder::AUTHORITIES, &trusted)?;
    }
    Ok(())
}

fn show(folder: &Folder, output: Output) -> Result<()> {
    let names = [Folder::CHAIN, Folder::AUTHORITIES].into_iter();
    for name in names.filter(|name| *name == Folder::AUTHORITIES || folder.has(name)) {
        let file = folder.path().join(name).display().to_string();
        for it in folder.certificates(name)? {
            let (expires, id) = (utc(it.expires), it.key_id.to_string());
            let owner = it.subject.as_ref().map_or_else(|| it.name.clone(), ToString::to_string);
            if output == Output::Json {
                json_line(&json!({
                    "file": file, "owner": owner, "subject": it.name, "issuer": it.issuer,
                    "hosts": it.hosts, "expires": expires, "id": id,
                }))?;
                continue;
            }
            let mut text = format!("{}: {owner}, until {expires}", super::text::name(&file));
            if it.subject.is_some() {
                text.extend(["\n  id     ", &id, "\n  issuer ", &it.issuer]);
            }
            if !it.hosts.is_empty() {
                text.extend(["\n  hosts  ", &it.hosts.join(", ")]);
            }
            line(text.as_bytes())?;
        }
    }
    match folder.has(Folder::ALLOW_PLAIN) && output == Output::Plain {
        true => line(b"connections without TLS work too, until the file allow-plain is removed"),
        false => Ok(()),
    }
}

fn revoke(connection: ConnectArguments, named: &Path) -> Result<()> {
    let key_id = key_id_of(named)?;
    let own = connection.identity.credentials()?.certificate();
    ensure!(
        own.is_none_or(|own| own.key_id != key_id),
        "this command connects with that certificate: use another administrator's"
    );
    block_on(async move {
        connection.open().await?.change_access(Change::Revoke(key_id)).await?;
        match connection.output {
            Output::Json => json_line(&json!({ "revoked": key_id.to_string() })),
            Output::Plain => line(format!("revoked {key_id}").as_bytes()),
        }
    })
}

fn key_id_of(named: &Path) -> Result<Digest> {
    if let Some(key_id) = named.to_str().and_then(|id| id.parse().ok()) {
        return Ok(key_id);
    }
    let file = if named.is_dir() { named.join(Folder::CHAIN) } else { named.to_owned() };
    let all = Certificate::all_of(crate::lines::read_text(&file)?.as_bytes());
    let key_id = all.and_then(|all| all[0].owner().map(|_| all[0].key_id));
    key_id.with_context(|| file.display().to_string())
}
