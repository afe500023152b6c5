//! The client's own identity, limit and rights, and the checks that it makes with them.

use super::Calls;
use crate::Error;
use crate::routing::{Failure, Pause};
use pinion_capnp::identity::{AskOwnLimit, Identify, Identity};
use pinion_capnp::prefixes::check_range;
use pinion_capnp::{Client as Connection, ClientError};
use pinion_security::table::BACKUP;
use pinion_security::{Access, Rights, UserLimit};

impl Calls {
    /// Who this client is, and what it may do.
    pub(crate) async fn identity(&self) -> Result<Identity, Error> {
        let mut retry = self.retry();
        loop {
            let ask = async |connection: &Connection| connection.ask_bootstrap(&Identify).await;
            match self.router().ask_around(ask, |_| true).await {
                Ok(mut answers) => {
                    let (_, identity) = answers.remove(0);
                    self.router().note_identity(Some(&identity));
                    return Ok(identity);
                }
                Err(error @ ClientError::Unimplemented(_)) => return Err(Error::Failed(error)),
                Err(error) => retry.after(Failure::Again(error, Pause::Growing)).await?,
            }
        }
    }

    /// The limit that applies to this client. It is asked for once.
    pub(crate) async fn own_limit(&self) -> Result<UserLimit, Error> {
        let ask = async |connection: &Connection| connection.ask_bootstrap(&AskOwnLimit).await;
        let mut answers =
            self.router().ask_around(ask, |_| true).await.map_err(Error::from_failed)?;
        let (_, identity) = answers.remove(0);
        Ok(identity.1)
    }

    /// Fails if the client had no right to read the cluster's state when it last connected.
    pub(crate) fn check_is_monitor(&self) -> Result<(), Error> {
        match &*self.router().known_identity() {
            Some(Identity { name, rights }) if !rights.is_monitor() => Err(Error::Denied(format!(
                "{name} may not read the cluster's state, which needs the role monitor"
            ))),
            _ => Ok(()),
        }
    }

    /// Fails if the client had no right to make backups when it last connected. It asks no store.
    pub(crate) fn check_makes_backups(&self) -> Result<(), Error> {
        match &*self.router().known_identity() {
            Some(Identity { name, rights: Rights::User { keys, .. } }) if !keys.makes_backups() => {
                let why = format!("{name} may not make backups, which needs the role {BACKUP}");
                Err(Error::Denied(why))
            }
            _ => Ok(()),
        }
    }

    /// Refuses a range that the client has no right to. It sends ranges in parts, and the stores
    /// would do the permitted ones.
    pub(crate) async fn check_permitted(
        &self,
        access: Access,
        start: &[u8],
        end: &[u8],
    ) -> Result<(), Error> {
        let check = || {
            let keys = self.router().prefixes();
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
