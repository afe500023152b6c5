//! Opens the destination that a command line names.

use super::{failure, keys};
use crate::cli::backup::{DestinationArguments, TrustArguments};
use pinion_backup::{Destination, EncryptionKey, Error, S3Options};
use std::io::IsTerminal as _;
use std::path::{Path, PathBuf};

impl DestinationArguments {
    /// Whether it is standard input or output.
    pub(super) fn is_standard(&self) -> bool {
        self.place == "-"
    }

    /// Checks the options, and reads the keys.
    fn keys(&self) -> anyhow::Result<Vec<EncryptionKey>> {
        // The variable may be meant for other destinations.
        if self.instance_credentials
            && std::env::var_os("PINION_INSTANCE_CREDENTIALS").is_none()
            && !self.place.to_string_lossy().starts_with("s3:")
        {
            return Err(failure(&refused("--instance-credentials is for s3://BUCKET/PREFIX"), ""));
        }
        Ok(keys::read(&self.key_file)?)
    }
}

/// Opens a destination for a new backup.
pub(super) fn for_writing(arguments: &DestinationArguments) -> anyhow::Result<Destination> {
    let keys = arguments.keys()?;
    let opened = match arguments.is_standard() {
        true if std::io::stdout().is_terminal() => {
            Err(refused("standard output is a terminal: redirect it to a file or a pipe"))
        }
        true => Destination::standard_output(),
        false => open(arguments, Destination::directory),
    };
    Ok(opened.map_err(|error| failure(&error, ""))?.with_keys(keys))
}

/// Opens a destination for changes. A follower's hold is named after it, so its path is absolute.
pub(super) fn for_following(arguments: &DestinationArguments) -> anyhow::Result<Destination> {
    if arguments.is_standard() {
        return for_writing(arguments);
    }
    let keys = arguments.keys()?;
    let opened = open(arguments, |path| {
        let absolute = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
        Destination::directory(&absolute.components().collect::<PathBuf>())
    });
    Ok(opened.map_err(|error| failure(&error, ""))?.with_keys(keys))
}

/// Opens a destination that has backups.
pub(super) fn for_reading(arguments: &DestinationArguments) -> anyhow::Result<Destination> {
    let keys = arguments.keys()?;
    let opened = match arguments.is_standard() {
        true if std::io::stdin().is_terminal() => {
            Err(refused("standard input is a terminal: redirect a backup to it"))
        }
        true => Destination::standard_input(),
        false => open(arguments, Destination::existing),
    };
    Ok(opened.map_err(|error| failure(&error, ""))?.with_keys(keys))
}

/// Opens a destination whose data is to be restored or verified.
pub(super) fn for_restoring(
    arguments: &DestinationArguments,
    trust: &TrustArguments,
) -> anyhow::Result<Destination> {
    let destination = for_reading(arguments)?;
    Ok(if trust.allow_unencrypted { destination } else { destination.encrypted_only() })
}

fn open(
    arguments: &DestinationArguments,
    open_path: fn(&Path) -> Result<Destination, Error>,
) -> Result<Destination, Error> {
    let (place, path) = (arguments.place.to_string_lossy(), Path::new(&arguments.place));
    if place.starts_with("s3:") {
        let options = S3Options::from_environment();
        return Destination::s3(
            &place,
            &options.instance_credentials(arguments.instance_credentials),
        );
    }
    // The message leaves the URL out, because it may have a password.
    if place.is_empty() || place.contains("://") {
        return Err(refused("a destination is a directory, s3://BUCKET/PREFIX or -"));
    }
    let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    if name.parse::<pinion_backup::BackupId>().is_ok() && path.is_dir() {
        let advice =
            format!("{place} is one backup: give the folder above it, and --backup {name}");
        return Err(refused(&advice));
    }
    open_path(path)
}

fn refused(why: &str) -> Error {
    Error::Destination(why.to_owned())
}
