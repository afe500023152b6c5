//! Signing certificates into folders, for `pinion cert`, `init --secure` and `demo --secure`.

use anyhow::{Context as _, Result, bail, ensure};
use pinion_security::{Authority, Certificate, Folder, Key, Kind, Subject};
use pinion_types::StoreId;
use std::path::Path;
use std::time::Duration;

/// The folder of a store's certificates within its data directory.
pub(crate) const IN_DATA_DIR: &str = "certs";
/// The name of the administrator that comes with an authority.
const FIRST_ADMIN: &str = "admin";

/// An authority, and the cluster that it signs for.
pub(crate) struct Signer {
    pub(crate) authority: Authority,
    /// All authorities that the cluster trusts.
    pub(crate) trusted: Vec<Certificate>,
    cluster: String,
}

impl Signer {
    /// The authority whose key is in a folder.
    pub(crate) fn open(folder: &Folder) -> Result<Self> {
        let authority = folder.authority()?;
        let (trusted, cluster) = (folder.certificates(Folder::AUTHORITIES)?, cluster_of(folder)?);
        Ok(Self { authority, trusted, cluster })
    }

    /// Makes an authority and an administrator in a folder that has no certificates.
    pub(crate) fn create(
        folder: &Folder,
        cluster: Option<&str>,
        others: Vec<Certificate>,
        valid_for: Duration,
    ) -> Result<Self> {
        let mut names = [Folder::AUTHORITIES, Folder::AUTHORITY_KEY, Folder::CHAIN].into_iter();
        if let Some(name) = names.find(|name| folder.has(name)) {
            let folder = folder.path().display();
            bail!("{folder} has {name} already: a new authority needs a folder of its own");
        }
        let authority = Authority::generate(cluster, valid_for)?;
        let own = authority.certificate().clone();
        let cluster = own.organization.clone().expect("a new authority names its cluster");
        let signer = Self { authority, trusted: [vec![own], others].concat(), cluster };
        folder.write_authority_key(&signer.authority)?;
        signer.add_first_admin(folder).map(|()| signer)
    }

    /// The folder's authority, or else a new one. Either way the folder has an identity afterwards.
    pub(crate) fn open_or_create(folder: &Folder) -> Result<Self> {
        if !folder.has(Folder::AUTHORITY_KEY) {
            return Self::create(folder, None, Vec::new(), Authority::VALID_FOR);
        }
        let signer = Self::open(folder)?;
        if !folder.has(Folder::CHAIN) {
            signer.add_first_admin(folder)?;
        }
        Ok(signer)
    }

    fn add_first_admin(&self, folder: &Folder) -> Result<()> {
        self.sign(
            folder,
            &self.subject(Kind::Admin, FIRST_ADMIN)?,
            &[],
            Authority::SIGNS_FOR,
            None,
        )?;
        Ok(())
    }

    /// A subject of the cluster.
    pub(crate) fn subject(&self, kind: Kind, name: &str) -> Result<Subject> {
        Ok(Subject::new(&self.cluster, kind, name)?)
    }

    /// Gives a folder a certificate, or renews the one that it has. Without `new_key` the key
    /// stays, so that whoever reads the folder meanwhile finds a pair that fits.
    pub(crate) fn sign(
        &self,
        folder: &Folder,
        subject: &Subject,
        hosts: &[String],
        valid_for: Duration,
        new_key: Option<&Key>,
    ) -> Result<Certificate> {
        let mut hosts = hosts.to_vec();
        if folder.has(Folder::CHAIN) {
            let earlier = folder.certificates(Folder::CHAIN)?.swap_remove(0);
            ensure!(
                earlier.subject.as_ref() == Some(subject),
                "{} has a certificate for \"{}\" already: a folder has one identity",
                folder.path().display(),
                earlier.name
            );
            if hosts.is_empty() {
                hosts = earlier.hosts;
            }
        }
        let public_key = match new_key {
            Some(key) => key.public(),
            None => folder.own_key()?.public(),
        };
        let certificate = self.authority.sign(subject, &public_key, &hosts, valid_for)?;
        // A folder that trusts the authority keeps its list: that may be on its way to a new one.
        let trusted = folder.certificates(Folder::AUTHORITIES).unwrap_or_default();
        if !trusted.contains(self.authority.certificate()) {
            folder.write_certificates(Folder::AUTHORITIES, &self.trusted)?;
        }
        new_key.map(|key| folder.write_key(key)).transpose()?;
        folder.write_certificates(Folder::CHAIN, std::slice::from_ref(&certificate))?;
        Ok(certificate)
    }

    /// Secures a data directory. The first store also gets the authority's key.
    pub(crate) fn secure(&self, data_dir: &Path, store: StoreId, hosts: &[String]) -> Result<()> {
        let folder = Folder::new(data_dir.join(IN_DATA_DIR));
        if store == StoreId(1) {
            folder.write_authority_key(&self.authority)?;
        }
        self.sign(
            &folder,
            &self.subject(Kind::Store(store), "")?,
            hosts,
            Authority::SIGNS_FOR,
            None,
        )?;
        Ok(())
    }
}

/// The name of a folder's cluster: that of its own certificate, or else of its first authority.
pub(crate) fn cluster_of(folder: &Folder) -> Result<String> {
    let name = if folder.has(Folder::CHAIN) { Folder::CHAIN } else { Folder::AUTHORITIES };
    let first = folder.certificates(name)?.swap_remove(0);
    first.organization.with_context(|| {
        let path = folder.path().join(name);
        format!("{} names no cluster: its subject needs exactly one O", path.display())
    })
}
