//! Users, roles, tokens, limits and quotas, and the client's own rights.

use crate::cluster::Cluster;
use crate::error::Error;
use crate::routing::{Failure, Pause};
use pinion_capnp::identity::{AskOwnLimit, Identify, Identity};
use pinion_capnp::prefixes::check_range;
use pinion_capnp::{Client as Connection, ClientError};
use pinion_security::table::BACKUP;
use pinion_security::{Access, Certificate, Rights, UserLimit};

impl Cluster {
    /// Who this client is, and what it may do.
    pub async fn identity(&self) -> Result<Identity, Error> {
        let mut retry = self.retry();
        loop {
            let ask = async |connection: &Connection| connection.ask_bootstrap(&Identify).await;
            match self.ask_around(ask, |_| true).await {
                Ok(mut answers) => {
                    let (_, identity) = answers.remove(0);
                    self.known.dialer.note(Some(&identity));
                    return Ok(identity);
                }
                Err(error @ ClientError::Unimplemented(_)) => return Err(Error::Failed(error)),
                Err(error) => retry.after(Failure::Again(error, Pause::Growing)).await?,
            }
        }
    }

    /// The limit that applies to this client. It is asked for once.
    #[doc(hidden)]
    pub async fn own_limit(&self) -> Result<UserLimit, Error> {
        let ask = async |connection: &Connection| connection.ask_bootstrap(&AskOwnLimit).await;
        let mut answers = self.ask_around(ask, |_| true).await.map_err(Error::from_failed)?;
        let (_, identity) = answers.remove(0);
        Ok(identity.1)
    }

    /// Fails if the client had no right to read the cluster's state when it last connected. It asks
    /// no store, so it also works while stores are away.
    pub fn check_is_monitor(&self) -> Result<(), Error> {
        match &*self.known.dialer.identity.borrow() {
            Some(Identity { name, rights }) if !rights.is_monitor() => Err(Error::Denied(format!(
                "{name} may not read the cluster's state, which needs the role monitor"
            ))),
            _ => Ok(()),
        }
    }

    /// Fails if the client had no right to make backups when it last connected. It asks no store.
    #[doc(hidden)]
    pub fn check_makes_backups(&self) -> Result<(), Error> {
        match &*self.known.dialer.identity.borrow() {
            Some(Identity { name, rights: Rights::User { keys, .. } }) if !keys.makes_backups() => {
                let why = format!("{name} may not make backups, which needs the role {BACKUP}");
                Err(Error::Denied(why))
            }
            _ => Ok(()),
        }
    }

    /// The client's own certificate, if it has one.
    pub fn certificate(&self) -> Option<Certificate> {
        self.known.dialer.credentials.certificate()
    }

    /// Whether the client has the right to only some prefixes, or is a user without TLS so far.
    /// A store then runs its transactions.
    pub fn is_confined(&self) -> bool {
        self.known.dialer.is_confined.get()
    }

    /// Refuses a range that the client has no right to. It sends ranges in parts, and the stores
    /// would do the permitted ones.
    #[doc(hidden)]
    pub async fn check_permitted(
        &self,
        access: Access,
        start: &[u8],
        end: &[u8],
    ) -> Result<(), Error> {
        let check = || {
            let keys = self.known.dialer.prefixes();
            keys.as_ref().map_or(Ok(()), |keys| check_range(keys, access, start, end))
        };
        if check().is_ok() {
            return Ok(());
        }
        // It may have got the right since it has connected.
        let name = Box::pin(self.identity()).await?.name;
        check().map_err(|what| Error::Denied(format!("{name} may not {what}")))
    }
}
