//! A folder of certificates. It has one identity, and the names of a Kubernetes TLS secret.
//!
//! | file | content |
//! | --- | --- |
//! | `ca.crt` | the authorities that are trusted |
//! | `tls.crt`, `tls.key` | the own certificate with its intermediates, and its key |
//! | `ca.key` | the key of one of the authorities, where certificates are signed |
//! | `token` | a user's token, in place of a certificate |
//! | `allow-plain` | if it exists, connections without TLS are made and taken too |

use crate::{Authority, Certificate, Error, Key};
use std::fs::{Metadata, Permissions};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, PermissionsExt as _, fchown};
use std::path::{Path, PathBuf};
use tempfile::NamedTempFile;

/// Bytes of a file at most. A bundle of all public authorities has a quarter of this.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// A folder of certificates. Its calls block the thread.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Folder(PathBuf);

/// The files that make credentials, as they were read.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct Files {
    pub(crate) authorities: Option<Vec<u8>>,
    pub(crate) chain: Option<Vec<u8>>,
    pub(crate) key: Option<Vec<u8>>,
    pub(crate) authority_key: Option<Vec<u8>>,
    pub(crate) token: Option<Vec<u8>>,
    pub(crate) allows_plain: bool,
}

#[expect(missing_docs, reason = "the table of the module explains the files")]
impl Folder {
    pub const AUTHORITIES: &str = "ca.crt";
    pub const AUTHORITY_KEY: &str = "ca.key";
    pub const CHAIN: &str = "tls.crt";
    pub const KEY: &str = "tls.key";
    pub const TOKEN: &str = "token";
    pub const ALLOW_PLAIN: &str = "allow-plain";
}

impl Folder {
    /// The folder at this path. It need not exist yet.
    pub fn new(path: impl Into<PathBuf>) -> Self {
        Self(path.into())
    }

    /// Its path.
    pub fn path(&self) -> &Path {
        &self.0
    }

    /// Whether it has a file.
    pub fn has(&self, name: &str) -> bool {
        self.0.join(name).exists()
    }

    /// The certificates of [`Self::AUTHORITIES`] or of [`Self::CHAIN`].
    pub fn certificates(&self, name: &str) -> Result<Vec<Certificate>, Error> {
        self.parse(name, self.read(name)?.as_deref(), Certificate::all_of)
    }

    /// The authority whose key is here.
    pub fn authority(&self) -> Result<Authority, Error> {
        let (name, all) = (Self::AUTHORITY_KEY, self.certificates(Self::AUTHORITIES)?);
        self.parse(name, self.read(name)?.as_deref(), |pem| Authority::of(all, Key::from_pem(pem)?))
    }

    /// The own key. It is made if there is none.
    pub fn own_key(&self) -> Result<Key, Error> {
        if let Some(pem) = self.read(Self::KEY)? {
            return self.parse(Self::KEY, Some(&pem), Key::from_pem);
        }
        let key = Key::generate()?;
        self.write_key(&key).map(|()| key)
    }

    /// Replaces the own key.
    pub fn write_key(&self, key: &Key) -> Result<(), Error> {
        self.write(Self::KEY, key.pem())
    }

    /// Replaces [`Self::AUTHORITIES`] or [`Self::CHAIN`].
    pub fn write_certificates(&self, name: &str, all: &[Certificate]) -> Result<(), Error> {
        self.write(name, all.iter().map(Certificate::pem).collect::<String>())
    }

    /// Keeps an authority's key here.
    pub fn write_authority_key(&self, authority: &Authority) -> Result<(), Error> {
        self.write(Self::AUTHORITY_KEY, authority.key_pem())
    }

    /// Replaces a file, durably and at once. Whoever could read the earlier file can read this one,
    /// also if root writes it. A new folder and its files are for their owner alone.
    pub fn write(&self, name: &str, bytes: impl AsRef<[u8]>) -> Result<(), Error> {
        let path = self.0.join(name);
        let write = || {
            std::fs::DirBuilder::new().recursive(true).mode(0o700).create(&self.0)?;
            let mut file = NamedTempFile::new_in(&self.0)?;
            self.keep_readers(&path, &file)?;
            file.write_all(bytes.as_ref())?;
            file.as_file().sync_all()?;
            file.persist(&path)?;
            open(&self.0)?.sync_all()
        };
        write().map_err(|error| Error::Io { action: "write", path: path.clone(), error })
    }

    /// Gives a file the owner, group and mode of the one that it replaces. A new file gets those of
    /// the own key, without rights for others, or else the folder's owner.
    fn keep_readers(&self, path: &Path, file: &NamedTempFile) -> io::Result<()> {
        let of = |path: &Path, mask: u32| {
            let it = path.metadata().ok().filter(|it| !is_for_root_alone(it))?;
            Some((it.uid(), it.gid(), it.mode() & mask))
        };
        let folder = self.0.metadata()?;
        let model =
            if path.exists() { of(path, 0o666) } else { of(&self.0.join(Self::KEY), 0o640) };
        let (user, group, mut mode) = model.unwrap_or((folder.uid(), folder.gid(), 0o600));
        if fchown(file, None, Some(group)).is_err() {
            // The writer's own group gets no more rights than others.
            mode = (mode & 0o606) | ((mode & 0o006) << 3);
        }
        file.as_file().set_permissions(Permissions::from_mode(mode))?;
        // Only root may give a file away. Any other writer keeps it.
        drop(fchown(file, Some(user), None));
        Ok(())
    }

    /// Fails if the folder is a user's, and only root can read one of its files.
    pub fn check_owner(&self) -> Result<(), Error> {
        let owner = self.0.metadata().map_or(0, |it| it.uid());
        let is_closed =
            |name: &&str| self.0.join(name).metadata().is_ok_and(|it| is_for_root_alone(&it));
        let names = [Self::AUTHORITIES, Self::CHAIN, Self::KEY, Self::AUTHORITY_KEY, Self::TOKEN];
        match names.into_iter().find(is_closed).filter(|_| owner != 0) {
            Some(name) => Err(self.wrong(
                name,
                format!(
                    "can be read only by root, and not by the folder's owner: chown it to {owner}"
                ),
            )),
            None => Ok(()),
        }
    }

    pub(crate) fn files(&self) -> Result<Files, Error> {
        Ok(Files {
            authorities: self.read(Self::AUTHORITIES)?,
            chain: self.read(Self::CHAIN)?,
            key: self.read(Self::KEY)?,
            authority_key: self.read(Self::AUTHORITY_KEY)?,
            token: self.read(Self::TOKEN)?,
            allows_plain: self.has(Self::ALLOW_PLAIN),
        })
    }

    /// Interprets a file that must be there. An error names it.
    pub(crate) fn parse<T>(
        &self,
        name: &str,
        bytes: Option<&[u8]>,
        parse: impl FnOnce(&[u8]) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let missing = "is missing: `pinion cert` makes folders of certificates";
        let bytes = bytes.ok_or_else(|| self.wrong(name, missing))?;
        let bytes = bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(bytes);
        parse(bytes).map_err(|error| self.wrong(name, error))
    }

    pub(crate) fn wrong(&self, name: &str, why: impl std::fmt::Display) -> Error {
        Error::File { path: self.0.join(name), why: why.to_string() }
    }

    /// The bytes of a file, if it is there.
    pub fn read(&self, name: &str) -> Result<Option<Vec<u8>>, Error> {
        let (path, mut bytes) = (self.0.join(name), Vec::new());
        match open(&path).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)) {
            Ok(count) if count as u64 > FILE_BYTES_MAX => Err(self.wrong(name, "is over 1 MiB")),
            Ok(_) => Ok(Some(bytes)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(Error::Io { action: "read", path, error }),
        }
    }
}

fn is_for_root_alone(file: &Metadata) -> bool {
    file.uid() == 0 && file.mode() & 0o044 == 0
}

#[expect(clippy::disallowed_types, reason = "no core of a store reads or writes these files")]
fn open(path: &Path) -> io::Result<std::fs::File> {
    std::fs::File::open(path)
}
