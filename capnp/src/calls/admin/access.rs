//! The calls about users, roles, tokens, limits and quotas, and about a store's certificates.

use super::schema;
use crate::Refusal;
use crate::convert::access::{
    read_digest, read_limit, read_names, read_owner, read_quota, read_role, read_table, read_time,
    read_user, time_ms, write_limit, write_names, write_quota, write_role, write_table, write_user,
};
use crate::convert::refusal::{read_error, write_error};
use crate::convert::{DecodeError, text};
use crate::interface::{Answer, Call};
use crate::limits::RequestLimits;
use pinion_security::table::Change;
use pinion_security::{Gate, Mode, Table};
use schema::access_change;
use std::collections::BTreeSet;
use std::time::Duration;

/// Changes users, roles, tokens, limits or quotas, or only asks for them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ChangeAccess(pub Change);

/// Asks how the store is secured.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AskSecurity;

/// How a store is secured.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SecurityState {
    /// Which connections it takes.
    pub mode: Mode,
    /// Whether it listens beyond loopback.
    pub is_exposed: bool,
    /// How many of its connections have no TLS.
    pub plain_connections: u64,
    /// When the first certificate of its whole chain expires, since the Unix epoch.
    pub certificate_expires: Option<Duration>,
    /// When the first authority of that chain expires, intermediates among them.
    pub authority_expires: Option<Duration>,
    /// The subject of the authority that has signed its certificate.
    pub issuer: String,
    /// How many authorities it trusts.
    pub authorities: u32,
    /// Whether it can sign the certificates of new stores.
    pub signs: bool,
    /// The names of the quotas under which it refuses writes.
    pub exceeded_quotas: BTreeSet<String>,
}

impl SecurityState {
    /// The state of the store that has this gate.
    pub fn of(gate: &Gate) -> Self {
        let credentials = gate.credentials();
        let (own, authorities) = (credentials.certificate(), credentials.authorities());
        let issuer = own.as_ref().map_or_default(|own| own.issuer.clone());
        Self {
            mode: credentials.mode(),
            is_exposed: gate.is_exposed(),
            plain_connections: gate.plain_connections(),
            certificate_expires: own.map(|own| own.chain_expires()),
            authority_expires: credentials.authority_expires(),
            authorities: u32::try_from(authorities.len()).unwrap_or(u32::MAX),
            issuer,
            signs: credentials.signer().is_some(),
            exceeded_quotas: gate.table().exceeded.clone(),
        }
    }
}

impl Call for ChangeAccess {
    type Params = access_change::Owned;
    type Answer = Table;

    fn write(&self, mut params: access_change::Builder<'_>) {
        match &self.0 {
            Change::SetRole(name, keys) => write_role(params.init_set_role(), name, keys),
            Change::RemoveRole(name) => params.set_remove_role(name.as_str()),
            Change::SetUser(name, roles) => write_user(params.init_set_user(), name, roles),
            Change::RemoveUser(name) => params.set_remove_user(name.as_str()),
            Change::AddToken { hash, user, valid_for } => {
                let mut token = params.init_add_token();
                token.set_hash(&hash.0);
                token.set_user(user.as_deref().unwrap_or_default());
                token.set_valid_for_ms(time_ms(*valid_for));
            }
            Change::RemoveToken(id) => params.set_remove_token(*id),
            Change::Revoke(content) => params.set_revoke(&content.0),
            Change::SetLimit(user, limit) => write_limit(params.init_set_limit(), user, limit),
            Change::RemoveLimit(user) => params.set_remove_limit(user.as_str()),
            Change::SetQuota(name, quota) => write_quota(params.init_set_quota(), name, quota),
            Change::RemoveQuota(name) => params.set_remove_quota(name.as_str()),
            _ => params.set_none(()),
        }
    }

    fn read(params: access_change::Reader<'_>, _: &RequestLimits) -> Result<Self, DecodeError> {
        Ok(Self(match params.which()? {
            access_change::None(()) => Change::None,
            access_change::SetRole(role) => {
                read_role(role?).map(|(name, keys)| Change::SetRole(name, keys))?
            }
            access_change::RemoveRole(name) => Change::RemoveRole(text(name?)),
            access_change::SetUser(user) => {
                read_user(user?).map(|(name, roles)| Change::SetUser(name, roles))?
            }
            access_change::RemoveUser(name) => Change::RemoveUser(text(name?)),
            access_change::AddToken(token) => Change::AddToken {
                hash: read_digest(token.get_hash()?)?,
                user: read_owner(token.get_user()?),
                valid_for: read_time(token.get_valid_for_ms()),
            },
            access_change::RemoveToken(id) => Change::RemoveToken(id),
            access_change::Revoke(content) => Change::Revoke(read_digest(content?)?),
            access_change::SetLimit(limit) => {
                read_limit(limit?).map(|(user, limit)| Change::SetLimit(user, limit))?
            }
            access_change::RemoveLimit(user) => Change::RemoveLimit(text(user?)),
            access_change::SetQuota(quota) => {
                read_quota(quota?).map(|(name, quota)| Change::SetQuota(name, quota))?
            }
            access_change::RemoveQuota(name) => Change::RemoveQuota(text(name?)),
        }))
    }
}

impl Answer for Table {
    type Results = schema::access_answer::Owned;

    fn write(&self, results: schema::access_answer::Builder<'_>) {
        write_table(results.init_table(), self);
    }

    fn write_refusal(refusal: &Refusal, results: schema::access_answer::Builder<'_>) -> bool {
        write_error(results.init_error(), refusal);
        true
    }

    fn read(
        results: schema::access_answer::Reader<'_>,
    ) -> Result<Result<Self, Refusal>, DecodeError> {
        Ok(match results.which()? {
            schema::access_answer::Table(table) => Ok(read_table(table?)?),
            schema::access_answer::Error(error) => Err(read_error(error?)?),
        })
    }

    fn words(&self) -> usize {
        self.byte_len() / 8
    }
}

impl Call for AskSecurity {
    type Params = schema::admin::security_params::Owned;
    type Answer = SecurityState;

    fn write(&self, _: schema::admin::security_params::Builder<'_>) {}

    fn read(
        _: schema::admin::security_params::Reader<'_>,
        _: &RequestLimits,
    ) -> Result<Self, DecodeError> {
        Ok(Self)
    }
}

impl Answer for SecurityState {
    type Results = schema::security_state::Owned;

    fn write(&self, mut results: schema::security_state::Builder<'_>) {
        results.set_takes_tls(self.mode != Mode::Plain);
        results.set_takes_plain(self.mode != Mode::Tls);
        results.set_is_exposed(self.is_exposed);
        results.set_plain_connections(self.plain_connections);
        results.set_certificate_expires_ms(time_ms(self.certificate_expires));
        results.set_authority_expires_ms(time_ms(self.authority_expires));
        results.set_issuer(self.issuer.as_str());
        results.set_authorities(self.authorities);
        results.set_signs(self.signs);
        write_names(&self.exceeded_quotas, |count| results.init_exceeded_quotas(count));
    }

    fn read(
        results: schema::security_state::Reader<'_>,
    ) -> Result<Result<Self, Refusal>, DecodeError> {
        Ok(Ok(Self {
            mode: match (results.get_takes_tls(), results.get_takes_plain()) {
                (false, _) => Mode::Plain,
                (true, true) => Mode::Both,
                (true, false) => Mode::Tls,
            },
            is_exposed: results.get_is_exposed(),
            plain_connections: results.get_plain_connections(),
            certificate_expires: read_time(results.get_certificate_expires_ms()),
            authority_expires: read_time(results.get_authority_expires_ms()),
            issuer: text(results.get_issuer()?),
            authorities: results.get_authorities(),
            signs: results.get_signs(),
            exceeded_quotas: read_names(results.get_exceeded_quotas()?)?,
        }))
    }
}
