//! The destination of an export. A file has a temporary name until it is complete and durable.

#![expect(clippy::disallowed_types, reason = "the command line writes its output; no core runs")]

use anyhow::{Context as _, bail};
use pinion_console::failure::Failure;
use pinion_console::{exit, text};
use pinion_runtime::fs::{is_link_refusal, rename_unless_taken, sync_directory};
use std::fs::{File, Permissions};
use std::io::{self, ErrorKind, IsTerminal as _};
use std::os::fd::AsFd as _;
use std::os::unix::fs::{FileTypeExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use tempfile::NamedTempFile;

/// A file or a stream. Dropping it removes an unfinished file.
pub(super) struct Destination {
    /// Its name for messages.
    pub(super) name: String,
    pub(super) is_terminal: bool,
    may_replace: bool,
    /// The temporary file and its final path; `None` for a stream.
    partial: Option<(NamedTempFile, PathBuf)>,
}

impl Destination {
    /// Returns the destination and the handle to write to. `-` is standard output.
    pub(super) fn open(path: &Path, may_replace: bool) -> anyhow::Result<(Self, File)> {
        let is_stdout = path.as_os_str() == "-";
        let name =
            if is_stdout { "standard output".into() } else { text::name(&path.to_string_lossy()) };
        let mut this = Self { name, is_terminal: false, may_replace, partial: None };
        let file = match path.metadata().map(|found| found.file_type()) {
            _ if is_stdout => io::stdout().as_fd().try_clone_to_owned().map(File::from),
            Ok(kind) if kind.is_fifo() || kind.is_char_device() => {
                File::options().write(true).open(path)
            }
            Ok(kind) if !kind.is_file() => {
                bail!(Failure::new(exit::USAGE, format!("{} is not a regular file", this.name)))
            }
            _ if !may_replace && path.symlink_metadata().is_ok() => bail!(this.exists()),
            _ => this.create_partial(path),
        };
        let file = file.with_context(|| format!("cannot write to {}", this.name))?;
        this.is_terminal = file.is_terminal();
        Ok((this, file))
    }

    pub(super) fn is_file(&self) -> bool {
        self.partial.is_some()
    }

    /// Says what an export that stops early leaves behind.
    pub(super) fn remains(&self) -> String {
        match self.is_file() {
            true => format!("{} was not written", self.name),
            false => "the export is incomplete".to_owned(),
        }
    }

    /// Gives the complete file its name.
    pub(super) fn finish(mut self) -> anyhow::Result<()> {
        let Some((partial, path)) = self.partial.take() else { return Ok(()) };
        let renamed = partial.as_file().sync_all().and_then(|()| match self.may_replace {
            true => Ok(partial.persist(&path).map(drop)?),
            false => match partial.persist_noclobber(&path) {
                Err(refused) if is_link_refusal(&refused.error) => {
                    rename_unless_taken(refused.file.path(), &path)
                }
                persisted => Ok(persisted.map(drop)?),
            },
        });
        match renamed.and_then(|()| sync_directory(directory(&path))) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => bail!(self.exists()),
            done => done.with_context(|| format!("cannot write to {}", self.name)),
        }
    }

    fn create_partial(&mut self, path: &Path) -> io::Result<File> {
        // A symbolic link stays, and its target is replaced.
        let path = path.canonicalize().unwrap_or_else(|_| path.to_owned());
        // Only the owner may read the keys, as with a backup.
        let permissions = Permissions::from_mode(0o600);
        let mut builder = tempfile::Builder::new();
        builder.prefix("pinion-export-").suffix(".partial").permissions(permissions);
        // The library's error would name the temporary file, which the user has not asked for.
        let partial = builder.tempfile_in(directory(&path)).map_err(|error| error.kind())?;
        let file = partial.as_file().try_clone()?;
        self.partial = Some((partial, path));
        Ok(file)
    }

    fn exists(&self) -> Failure {
        Failure::new(exit::USAGE, format!("{} exists; pass --force to replace it", self.name))
    }
}

fn directory(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}
