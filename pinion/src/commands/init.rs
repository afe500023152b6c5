//! `pinion init`.

use crate::cli::server::{InitArguments, ServerArguments};
use crate::cli::settings::refusal_status;
use anyhow::{Context as _, bail, ensure};
use pinion_console::exit;
use pinion_console::failure::Failure;
use pinion_security::Folder;
use pinion_store::certs::Signer;
use pinion_store::config::Config;
use pinion_store::server;
use pinion_types::StoreId;
use std::process::ExitCode;

/// Runs the mode.
pub(crate) fn run(arguments: &InitArguments) -> anyhow::Result<ExitCode> {
    let settings = ServerArguments {
        data_dir: Some(arguments.data_dir.clone()),
        config: arguments.config.clone(),
        io: arguments.io,
        insecure: arguments.insecure.then_some(true),
        ..ServerArguments::default()
    };
    let config = settings.settings().and_then(Config::checked);
    let config =
        config.map_err(|error| Failure::new(refusal_status(&error), format!("{error:#}")))?;
    let problem = server::security::problem_without_certificates(&config);
    // A store that does not start without certificates may show that it has some.
    if !arguments.secure && problem.is_none() {
        let why = "needs --secure: without it, the cluster gets no certificates";
        arguments.given.refuse(&["certs"], why)?;
    }
    // This comes first, because `--secure` refuses a directory that is founded already.
    if !will_have_certificates(arguments, &config)
        && let Some(why) = problem
    {
        return Err(Failure::new(exit::USAGE, why).into());
    }
    let id = match arguments.secure {
        true => found_securely(arguments, &config)?,
        false => server::found(&config, None)?,
    };
    let id = format!("{id:016x}");
    pinion_console::printer::line(id.as_bytes())
        .with_context(|| format!("cluster {id} is founded"))?;
    let io = config.io.for_executor();
    let warning = async move { server::data_dir::durability_warning(&config.data_dir).await };
    if let Ok(Some(warning)) = io.block_on(warning) {
        eprintln!("pinion: warning: {warning}");
    }
    Ok(ExitCode::SUCCESS)
}

/// Whether this command makes certificates for the store, or the store is given some.
fn will_have_certificates(arguments: &InitArguments, config: &Config) -> bool {
    arguments.secure || config.certs.is_some() || Folder::new(&arguments.certs).has(Folder::CHAIN)
}

/// Founds a cluster whose first store has its certificate before it can serve.
fn found_securely(arguments: &InitArguments, config: &Config) -> anyhow::Result<u64> {
    let directory = config.data_dir.clone();
    let is_used = async move { server::data_dir::is_used(&directory).await };
    ensure!(
        !config.io.for_executor().block_on(is_used)??,
        "{} is a data directory already: docs/security.md says how a cluster changes to TLS",
        config.data_dir.display()
    );
    let (admin, folder) = (Folder::new(&arguments.certs), arguments.certs.display());
    match (admin.has(Folder::AUTHORITY_KEY), arguments.use_authority) {
        (true, false) => bail!(
            "{folder} has an authority already, and two clusters with the same one would let each \
             other's users in: name a new folder with --certs, or pass --use-authority"
        ),
        (false, true) => bail!("{folder} has no {}", Folder::AUTHORITY_KEY),
        _ => {}
    }
    let signer = Signer::open_or_create(&admin)?;
    let hosts = [arguments.hosts.clone(), server::security::hosts(config)].concat();
    signer.secure(&config.data_dir, StoreId(1), &hosts)?;
    let id = server::found(config, None)?;
    server::security::mark(&config.data_dir)?;
    eprintln!("pinion: the administrator's certificates are in {folder}: use --certs {folder}");
    Ok(id)
}
