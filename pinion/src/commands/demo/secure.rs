//! The certificates of `pinion demo --secure`.

use anyhow::Result;
use pinion_client::Client;
use pinion_security::table::{Change, MONITOR};
use pinion_security::{Credentials, Folder, Secret};
use pinion_store::certs::Signer;
use pinion_types::StoreId;
use std::fs::Permissions;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use tempfile::TempDir;

/// An authority and an administrator, in a folder that goes with this.
pub(super) struct Certs {
    folder: TempDir,
    signer: Signer,
    pub(super) credentials: Credentials,
}

impl Certs {
    pub(super) fn new() -> Result<Self> {
        let prefix = format!("pinion-demo-{}-admin-", std::process::id());
        let private = Permissions::from_mode(0o700);
        let folder = tempfile::Builder::new().prefix(&prefix).permissions(private).tempdir()?;
        let signer = Signer::open_or_create(&Folder::new(folder.path()))?;
        Ok(Self { credentials: Credentials::open(folder.path())?, folder, signer })
    }

    /// The administrator's folder.
    pub(super) fn admin(&self) -> &Path {
        self.folder.path()
    }

    /// Gives a store its certificate. `number` counts from 0.
    pub(super) fn secure(&self, data_dir: &Path, number: u16) -> Result<()> {
        self.signer.secure(data_dir, StoreId(u64::from(number) + 1), &[])
    }

    /// Makes a monitor for the page, and returns its token.
    pub(super) fn viewer_token(&self, stores: &[SocketAddr]) -> Result<Secret> {
        let builder = Client::builder(stores.iter().map(SocketAddr::to_string));
        let client = builder.credentials(self.credentials.clone()).connect_blocking()?;
        let (user, token) = ("viewer".to_owned(), Secret::generate());
        client.blocking().change_access(Change::SetUser(user.clone(), [MONITOR.into()].into()))?;
        let change = Change::AddToken { hash: token.hash(), user: Some(user), valid_for: None };
        client.blocking().change_access(change)?;
        Ok(token)
    }
}
