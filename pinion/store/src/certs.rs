//! Signing certificates into folders, for `pinion cert`, `init --secure` and `demo --secure`.

use anyhow::{Context as _, Result, bail, ensure};
use pinion_runtime::wall_clock;
use pinion_security::{Authority, Certificate, Chain, Folder, Key, Kind, Subject};
use pinion_types::StoreId;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, chown};
use std::path::Path;
use std::time::Duration;

/// The folder of a store's certificates within its data directory.
pub(crate) const IN_DATA_DIR: &str = "certs";
/// The name of the administrator that comes with an authority.
const FIRST_ADMIN: &str = "admin";

/// An authority, and the cluster that it signs for.
pub struct Signer {
    /// The authority that signs.
    pub authority: Authority,
    /// All authorities that the cluster trusts.
    pub(crate) trusted: Vec<Certificate>,
    cluster: String,
}

impl Signer {
    /// The authority whose key is in a folder.
    pub fn open(folder: &Folder) -> Result<Self> {
        let authority = folder.authority()?;
        let (trusted, cluster) = (folder.certificates(Folder::AUTHORITIES)?, cluster_of(folder)?);
        Ok(Self { authority, trusted, cluster })
    }

    /// Makes an authority and an administrator in a folder that has no certificates.
    pub fn create(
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
    pub fn open_or_create(folder: &Folder) -> Result<Self> {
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
    pub fn subject(&self, kind: Kind, name: &str) -> Result<Subject> {
        Ok(Subject::new(&self.cluster, kind, name)?)
    }

    /// Gives a folder a certificate, or renews the one that it has. Without `new_key` the key
    /// stays, so that whoever reads the folder meanwhile finds a pair that fits. It writes nothing
    /// that a store would refuse.
    pub fn sign(
        &self,
        folder: &Folder,
        subject: &Subject,
        hosts: &[String],
        valid_for: Duration,
        new_key: Option<&Key>,
    ) -> Result<Certificate> {
        ensure!(
            !folder.has(Folder::TOKEN) || subject.store().is_some(),
            "{} has a token, and stores refuse a client that shows a certificate too: a folder has \
             one identity",
            folder.path().display()
        );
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
        let is_first = new_key.is_none() && !folder.has(Folder::KEY);
        let first_key = is_first.then(Key::generate).transpose()?;
        let new_key = new_key.or(first_key.as_ref());
        let public_key = match new_key {
            Some(key) => key.public(),
            None => folder.own_key()?.public(),
        };
        let certificate = self.authority.sign(subject, &public_key, &hosts, valid_for)?;
        let now = wall_clock().min(certificate.expires);
        let shown = Chain::new(vec![certificate.clone()], &self.trusted, now).with_intermediates();
        let earlier = folder.certificates(Folder::AUTHORITIES).unwrap_or_default();
        let trusted = self.trusted_after(&earlier, &shown, now);
        if let Some(why) = Chain::new(shown.clone(), &trusted, now).fault(now) {
            bail!("the new certificate {why}; {} was not changed", folder.path().display());
        }
        if subject.store().is_some() {
            create_in_data_dir(folder)?;
        }
        if trusted != earlier {
            folder.write_certificates(Folder::AUTHORITIES, &trusted)?;
        }
        new_key.map(|key| folder.write_key(key)).transpose()?;
        folder.write_certificates(Folder::CHAIN, &shown)?;
        Ok(certificate)
    }

    /// The authorities of a folder that had the `earlier` ones, once it has a new certificate.
    fn trusted_after(
        &self,
        earlier: &[Certificate],
        shown: &[Certificate],
        now: Duration,
    ) -> Vec<Certificate> {
        // A folder that trusts the authority keeps its list: that may be on its way to a new one.
        if earlier.contains(self.authority.certificate()) {
            return earlier.to_vec();
        }
        // The root above an intermediate stays, because other certificates depend on it too.
        let chain = Chain::new(shown.to_vec(), earlier, now);
        let roots = chain.authorities().iter().filter(|it| !self.trusted.contains(it));
        self.trusted.iter().chain(roots).cloned().collect()
    }

    /// Secures a data directory. The first store also gets the authority's key.
    pub fn secure(&self, data_dir: &Path, store: StoreId, hosts: &[String]) -> Result<()> {
        let folder = Folder::new(data_dir.join(IN_DATA_DIR));
        self.sign(
            &folder,
            &self.subject(Kind::Store(store), "")?,
            hosts,
            Authority::SIGNS_FOR,
            None,
        )?;
        if store == StoreId(1) {
            folder.write_authority_key(&self.authority)?;
        }
        Ok(())
    }
}

/// Makes the folder `certs` of a data directory, for that directory's owner. The store could not
/// open a folder that root has made for itself.
pub fn create_in_data_dir(folder: &Folder) -> Result<()> {
    let path = folder.path();
    let is_new = path.ends_with(IN_DATA_DIR) && !path.exists();
    let Some(data_dir) = path.with_file_name(".").metadata().ok().filter(|_| is_new) else {
        return Ok(());
    };
    let created = std::fs::DirBuilder::new().mode(0o700).create(path);
    created.with_context(|| format!("cannot create {}", path.display()))?;
    // Only root may give a folder away. Any other user keeps it.
    drop(chown(path, Some(data_dir.uid()), Some(data_dir.gid())));
    Ok(())
}

/// The name of a folder's cluster: that of its own certificate, or else of its first authority.
pub fn cluster_of(folder: &Folder) -> Result<String> {
    let name = if folder.has(Folder::CHAIN) { Folder::CHAIN } else { Folder::AUTHORITIES };
    let first = folder.certificates(name)?.swap_remove(0);
    first.organization.with_context(|| {
        let path = folder.path().join(name);
        format!("{} names no cluster: its subject needs exactly one O", path.display())
    })
}
