//! `pinion cert`: makes, shows, revokes and admits certificates.

use super::access::left;
use crate::cli::security::{
    AuthorityArguments, CertArguments, CertCommand, NamedArguments, SignArguments,
};
use anyhow::{Context as _, Result, bail, ensure};
use pinion_console::connection::{ConnectArguments, block_on};
use pinion_console::exit;
use pinion_console::failure::Failure;
use pinion_console::printer::{Output, json_line, line};
use pinion_runtime::wall_clock;
use pinion_security::table::Change;
use pinion_security::{Certificate, Chain, Credentials, Digest, Folder, Key, Kind, Subject, utc};
use pinion_store::certs::{Signer, cluster_of, create_in_data_dir};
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
            return check(&folder).map(|()| ExitCode::SUCCESS);
        }
        CertCommand::Revoke { certificate } => {
            return revoke(connection, &certificate).map(|()| ExitCode::SUCCESS);
        }
        CertCommand::Allow { certificate } => {
            return allow(connection, &certificate).map(|()| ExitCode::SUCCESS);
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
    if output.allow_plain && subject.store().is_some() {
        create_in_data_dir(&folder)?;
    }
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
        if folder.has(Folder::CHAIN) {
            let (now, path) = (wall_clock(), folder.path().display());
            let chain = Chain::new(folder.certificates(Folder::CHAIN)?, &trusted, now);
            ensure!(
                chain.is_trusted(),
                "the certificate in {path} {}; renew it first; nothing was changed",
                chain.fault(now).unwrap_or_default()
            );
            if let Some(why) = chain.fault(now) {
                eprintln!("pinion: warning: the certificate in {path} {why}");
            }
        }
    }
    for folder in folders.iter().map(Folder::new) {
        folder.write_certificates(Folder::AUTHORITIES, &trusted)?;
    }
    Ok(())
}

/// Fails for a folder that a store would refuse, as its own or as a client's.
fn check(folder: &Folder) -> Result<()> {
    let (credentials, path) = (Credentials::open(folder.path())?, folder.path());
    let chain = path.join(Folder::CHAIN);
    if let Some(why) = credentials.fault() {
        bail!("{} {why}", chain.display());
    }
    match (credentials.certificate().and_then(|own| own.subject), folder.has(Folder::TOKEN)) {
        (Some(own), true) if own.store().is_none() => {
            bail!("{} has a certificate and a token: remove one of them", path.display());
        }
        (None, false) if folder.has(Folder::KEY) => bail!("{} is missing", chain.display()),
        _ => {}
    }
    if let Some(Err(why)) = folder.has(Folder::AUTHORITY_KEY).then(|| folder.authority()) {
        eprintln!("pinion: warning: {why}");
    }
    Ok(folder.check_owner()?)
}

fn show(folder: &Folder, output: Output) -> Result<()> {
    let names = [Folder::CHAIN, Folder::AUTHORITIES].into_iter();
    for name in names.filter(|name| *name == Folder::AUTHORITIES || folder.has(name)) {
        let file = folder.path().join(name).display().to_string();
        let all = folder.certificates(name)?;
        let trusted = folder.certificates(Folder::AUTHORITIES).unwrap_or_default();
        let mut chain =
            (name == Folder::CHAIN).then(|| Chain::new(all.clone(), &trusted, wall_clock()));
        for it in all {
            // The owner's certificate comes first, and ends with its chain.
            let ends = chain.take().map_or(it.expires, |chain| chain.expires());
            let (expires, id) = (utc(it.expires), it.key_id.to_string());
            let owner = it.subject.as_ref().map_or_else(|| it.name.clone(), ToString::to_string);
            if output == Output::Json {
                json_line(&json!({
                    "file": file, "owner": owner, "subject": it.name, "issuer": it.issuer,
                    "hosts": it.hosts, "expires": expires, "id": id, "chain_expires": utc(ends),
                }))?;
                continue;
            }
            let mut text =
                format!("{}: {owner}, until {expires}", pinion_console::text::name(&file));
            if it.subject.is_some() {
                text.extend(["\n  id     ", &id, "\n  issuer ", &it.issuer]);
            }
            if ends < it.expires {
                text.extend([
                    "\n  ends   ",
                    &utc(ends),
                    ", when an authority of its chain expires",
                ]);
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
    let (key_id, owner) = key_id_of(named)?;
    let own = connection.identity.credentials()?.certificate();
    ensure!(
        own.is_none_or(|own| own.key_id != key_id),
        "this command connects with that certificate: use another administrator's"
    );
    let has_authority = Folder::new(named).has(Folder::AUTHORITY_KEY);
    block_on(async move {
        let cluster = connection.open().await?;
        let table = cluster.change_access(Change::Revoke(key_id)).await?;
        match connection.output {
            Output::Json => json_line(&json!({ "revoked": key_id.to_string() })),
            Output::Plain => line(format!("revoked {key_id}").as_bytes()),
        }?;
        let now = left::time(&cluster).await;
        left::say(&cluster, left::after_revocation(&table, owner.as_ref(), has_authority, now))
            .await;
        Ok(())
    })
}

fn allow(connection: ConnectArguments, named: &Path) -> Result<()> {
    let (certificate, owner) = certificate_in(named)?;
    ensure!(owner.kind == Kind::Client, "the certificate is for {owner}, and not for a user");
    block_on(async move {
        let (cluster, key_id) = (connection.open().await?, certificate.key_id);
        let table = cluster.change_access(Change::None).await?;
        ensure!(table.users.contains_key(&owner.name), "there is no {owner}: add it first");
        ensure!(!table.revoked.contains(&key_id), "this key of {owner} was revoked, for good");
        if let Some(exception) = table.exception_for(&certificate) {
            cluster.change_access(exception).await?;
        }
        match connection.output {
            Output::Json => json_line(&json!({ "allowed": key_id.to_string() })),
            Output::Plain => line(format!("allowed {key_id}").as_bytes()),
        }
    })
}

/// The key that an argument names, and its owner unless the argument is only an id.
fn key_id_of(named: &Path) -> Result<(Digest, Option<Subject>)> {
    if let Some(key_id) = named.to_str().and_then(|id| id.parse().ok()) {
        return Ok((key_id, None));
    }
    certificate_in(named).map(|(certificate, owner)| (certificate.key_id, Some(owner)))
}

/// The first certificate of a file or a folder, and its owner.
fn certificate_in(named: &Path) -> Result<(Certificate, Subject)> {
    let file = if named.is_dir() { named.join(Folder::CHAIN) } else { named.to_owned() };
    let all = Certificate::all_of(pinion_console::lines::read_text(&file)?.as_bytes());
    let first = all.and_then(|all| Ok((all[0].clone(), all[0].owner()?.clone())));
    first.with_context(|| file.display().to_string())
}
