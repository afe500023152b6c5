//! Decides what a proof of identity is worth on this store.
//!
//! All cores and the status port share one gate. It holds an immutable copy of the table, and
//! replaces it without a lock.

use crate::audit::Audit;
use crate::rates::Rates;
use crate::removals::RevocationKind;
use crate::table::Token;
use crate::tls::explain;
use crate::{Certificate, Credentials, Digest, Error, Kind, Mode, Prefixes, Rights, Secret};
use crate::{ExceededQuotas, ShutOut, Subject, Table, UserLimit, simulated, utc};
use arc_swap::{ArcSwap, ArcSwapOption};
use pinion_runtime::{Instant, now, wall_clock};
use pinion_types::WallTime;
use pinion_types::time::TimeEstimate;
use rustls::pki_types::CertificateDer;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// How long a store serves users without hearing from the leader of the system region. Shorter:
/// users notice its elections. Longer: a store that is cut off serves a revoked user for longer.
pub const CONFIRMED_MAX: Duration = Duration::from_secs(15);

/// What the other end of a connection has shown.
#[derive(Clone, Debug)]
pub struct Proof {
    is_plain: bool,
    certificate: Option<Arc<Shown>>,
    token: Option<Digest>,
}

#[derive(Debug)]
struct Shown {
    subject: Result<Subject, String>,
    key_id: Digest,
    issued: Duration,
    /// When the first certificate of the chain expires.
    expires: Duration,
    chain: Vec<CertificateDer<'static>>,
}

/// Why a connection is not served.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Barred {
    /// It was right in its time, but needs TLS or a newer certificate now.
    #[error("{0}")]
    Outdated(String),
    /// Its identity has no rights.
    #[error("{0}")]
    Refused(String),
    /// The store does not know the users' rights at present.
    #[error("this store cannot check users now, because it does not reach the system region")]
    Unconfirmed,
}

/// A store's means to judge identities. Clones share them. The default takes plain connections.
#[derive(Clone, Default)]
pub struct Gate(Arc<Inner>);

#[derive(Default)]
struct Inner {
    exceeded: ExceededQuotas,
    credentials: Credentials,
    is_exposed: bool,
    table: ArcSwap<Table>,
    /// When the leader was asked whose answer has confirmed the table last.
    confirmed: ArcSwapOption<Instant>,
    /// `None` if the store goes by its own clock.
    time: ArcSwapOption<TimeEstimate>,
    /// When the store's own clock has last stepped, as it does after a pause of the machine.
    stepped: ArcSwapOption<Instant>,
    generation: AtomicU64,
    plain_connections: AtomicU64,
    audit: Audit,
    rates: Rates,
}

impl Proof {
    /// That of a connection without TLS.
    pub const PLAIN: Self = Self { is_plain: true, certificate: None, token: None };

    /// That of a TLS connection without a certificate.
    pub const NONE: Self = Self { is_plain: false, certificate: None, token: None };

    /// That of a TLS connection whose handshake is over.
    pub fn of(tls: &rustls::CommonState) -> Result<Self, Error> {
        assert!(!tls.is_handshaking(), "the other end has proved that it has its key");
        let chain = tls.peer_certificates().unwrap_or_default();
        let all = chain.iter().map(Certificate::parse).collect::<Result<Vec<_>, _>>()?;
        let shown = all.first().map(|first| Shown {
            subject: first.owner().cloned().map_err(|why| format!("the certificate {why}")),
            key_id: first.key_id,
            issued: first.issued,
            expires: all.iter().map(|it| it.expires).min().unwrap_or_default(),
            chain: chain.to_vec(),
        });
        Ok(Self { certificate: shown.map(Arc::new), ..Self::NONE })
    }

    /// The same with a token, which then counts in place of the certificate.
    #[must_use]
    pub fn with_token(&self, token: &Secret) -> Self {
        Self { token: Some(token.hash()), ..self.clone() }
    }

    /// Whether the connection has no TLS.
    pub fn is_plain(&self) -> bool {
        self.is_plain
    }

    /// What was shown, for the audit log.
    pub fn describe(&self) -> String {
        match (&self.token, &self.certificate) {
            (Some(hash), _) => format!("token {:016x}", hash.id()),
            (None, Some(shown)) => format!("certificate {}", shown.key_id),
            (None, None) => if self.is_plain { "no TLS" } else { "no certificate" }.to_owned(),
        }
    }
}

pub(crate) fn simulated_proof(subject: Option<Subject>) -> Proof {
    let shown = subject.map(|subject| Shown {
        key_id: simulated::key_id(&subject),
        subject: Ok(subject),
        issued: Duration::ZERO,
        expires: Duration::MAX,
        chain: Vec::new(),
    });
    Proof { certificate: shown.map(Arc::new), ..Proof::NONE }
}

impl Gate {
    /// The gate of a store with these credentials. `is_exposed` says whether the store listens
    /// beyond loopback.
    pub fn new(credentials: Credentials, is_exposed: bool) -> Self {
        Self(Arc::new(Inner { credentials, is_exposed, ..Inner::default() }))
    }

    /// The store's credentials.
    pub fn credentials(&self) -> &Credentials {
        &self.0.credentials
    }

    /// Whether the store listens beyond loopback.
    pub fn is_exposed(&self) -> bool {
        self.0.is_exposed
    }

    /// Why other stores or clients must refuse this store now, as a sentence. It is cheap, and
    /// does not block.
    pub fn unfit(&self) -> Option<String> {
        if let Some(why) = self.0.credentials.fault() {
            return Some(format!("the store's certificate {why}"));
        }
        // If the system region takes this store, the fault is the other store's. So it is if this
        // store refuses the other, and has been taken since its start.
        let failure = self.0.credentials.tls_mismatch().lasting(now())?;
        let was_taken = self.0.confirmed.load().is_some();
        (!self.is_confirmed() && (failure.is_refused || !was_taken)).then(|| {
            format!(
                "it does not reach the system region, and a connection to a store fails: {}",
                failure.why
            )
        })
    }

    /// Why connections to another store keep failing, if certificates are the cause. The fault may
    /// be that store's.
    pub fn tls_mismatch(&self) -> Option<String> {
        self.0.credentials.tls_mismatch().lasting(now()).map(|failure| failure.why.clone())
    }

    /// The quotas under which the store refuses writes.
    #[inline]
    pub fn exceeded_quotas(&self) -> &ExceededQuotas {
        &self.0.exceeded
    }

    /// The store's audit log.
    pub fn audit(&self) -> &Audit {
        &self.0.audit
    }

    /// The store's copy of the table.
    pub fn table(&self) -> Arc<Table> {
        self.0.table.load_full()
    }

    /// How many plain connections are open.
    pub fn plain_connections(&self) -> u64 {
        self.0.plain_connections.load(Ordering::Relaxed)
    }

    pub(crate) fn rates(&self) -> &Rates {
        &self.0.rates
    }

    pub(crate) fn count_plain(&self) -> &AtomicU64 {
        &self.0.plain_connections
    }

    /// Notes the leader's answer to a question that was sent at `asked`: its table, or `None` if
    /// that equals the copy. One task at a time may do this.
    pub fn confirm(&self, table: Option<Table>, asked: Instant) {
        if let Some(table) = table {
            self.0.exceeded.set(&table);
            // Users are served only by a confirmed table, so their removals need no file.
            let keys = table
                .revoked
                .iter()
                .filter(|entry| RevocationKind::of(entry) == RevocationKind::Key);
            self.shut_out(&ShutOut { keys: keys.copied().collect(), ..ShutOut::default() });
            self.0.rates.update(&table, now());
            self.0.table.store(Arc::new(table));
            self.0.generation.fetch_add(1, Ordering::Release);
        }
        self.0.confirmed.store(Some(Arc::new(asked)));
    }

    /// Notes the store's estimate of the cluster's time, by which tokens expire.
    pub fn set_time(&self, estimate: Option<TimeEstimate>) {
        let before = self.0.time.load_full();
        if before.zip(estimate).is_some_and(|(before, after)| !before.own.is_near(after.own)) {
            self.0.stepped.store(Some(Arc::new(now())));
        }
        self.0.time.store(estimate.map(Arc::new));
    }

    /// Refuses these keys and stores from now on. One task at a time may do this.
    pub fn shut_out(&self, more: &ShutOut) {
        if self.0.credentials.shut_out(more) {
            self.0.generation.fetch_add(1, Ordering::Release);
        }
    }

    /// All that are refused for good.
    pub fn all_shut_out(&self) -> Arc<ShutOut> {
        self.0.credentials.all_shut_out()
    }

    /// It grows with each change that may alter a verdict, except the passing of time.
    pub(crate) fn generation(&self) -> u64 {
        self.0.generation.load(Ordering::Acquire) + self.0.credentials.generation()
    }

    /// The name and the rights of whoever has shown this proof.
    pub fn judge(&self, proof: &Proof) -> Result<(String, Rights), Barred> {
        self.judge_by(proof, self.is_confirmed())
    }

    /// Whether the system region has confirmed the copy of the table recently.
    pub fn is_confirmed(&self) -> bool {
        let is_recent = |asked: &Arc<Instant>| now().since(**asked) < CONFIRMED_MAX;
        self.0.confirmed.load().as_ref().is_some_and(is_recent)
    }

    /// Like [`Self::judge`], however old the copy of the table is. The status port must answer
    /// while the cluster is in trouble.
    pub fn judge_by_last_copy(&self, proof: &Proof) -> Result<(String, Rights), Barred> {
        self.judge_by(proof, self.0.confirmed.load().is_some())
    }

    fn judge_by(&self, proof: &Proof, is_confirmed: bool) -> Result<(String, Rights), Barred> {
        if proof.is_plain {
            let why = "this store takes only TLS: give the folder of your certificates, with \
                       --certs DIR or PINION_CERTS on the command line";
            return match self.0.credentials.mode() {
                Mode::Tls => Err(Barred::Outdated(why.to_owned())),
                _ => Ok(("a client without TLS".to_owned(), Rights::Unchecked)),
            };
        }
        let table = self.table();
        let of_user = |name: &str| match (is_confirmed, table.rights_of(name)) {
            (false, _) => Err(Barred::Unconfirmed),
            (true, Some(rights)) => Ok((format!("user {name}"), rights)),
            (true, None) => refused(format!("there is no user {name}: see `pinion user add`")),
        };
        if let Some(hash) = &proof.token {
            let token = match table.tokens.get(hash) {
                Some(token) if self.has_expired(token)? => None,
                token => token,
            };
            return match token.and_then(|token| token.user.as_deref()) {
                Some(user) => of_user(user),
                None if !is_confirmed => Err(Barred::Unconfirmed),
                None => refused("the token is unknown, has expired, or was revoked".to_owned()),
            };
        }
        let Some(shown) = &proof.certificate else {
            return Ok(("a client that has not logged in".to_owned(), Rights::Anonymous));
        };
        let subject = self.owner_of(shown)?;
        let rights = match subject.kind {
            Kind::Client => {
                let user = of_user(&subject.name)?;
                let removed = table.removal_after(subject, &shown.key_id, shown.issued);
                return removed.map_or(Ok(user), |time| refused(of_removed_user(subject, time)));
            }
            Kind::Store(id) if self.all_shut_out().stores.contains(&id) => Rights::Removed,
            Kind::Store(id) => Rights::Store(id),
            Kind::Admin => Rights::Admin,
            Kind::Monitor => Rights::User { is_monitor: true, keys: Prefixes::default() },
        };
        Ok((subject.to_string(), rights))
    }

    /// Whether a token has expired by the cluster's time. Fails while the store cannot tell.
    fn has_expired(&self, token: &Token) -> Result<bool, Barred> {
        let clock = WallTime::new(wall_clock());
        let now = Duration::from_nanos(now().as_nanos());
        let Some(estimate) = self.0.time.load_full() else {
            return Ok(token.is_expired(clock.as_only_clock()));
        };
        // During a pause, stores that are silent now may have let the token expire.
        let is_confirmed_since_step = || self.0.confirmed.load_full() >= self.0.stepped.load_full();
        let latest = estimate.latest(clock, now);
        match estimate.earliest.map(|earliest| token.is_expired(earliest.at(now))) {
            _ if !token.is_expired(latest) => Ok(false),
            Some(true) => Ok(true),
            Some(false) if !estimate.is_unsure(clock, now) && is_confirmed_since_step() => {
                Ok(false)
            }
            _ => Err(Barred::Unconfirmed),
        }
    }

    /// The user who has shown this proof, if a limit applies to it.
    pub(crate) fn limit_of(&self, proof: &Proof) -> Option<(String, UserLimit)> {
        let table = self.0.table.load();
        let user = match &proof.token {
            Some(hash) => table.tokens.get(hash)?.user.as_ref()?,
            None => {
                let subject = proof.certificate.as_ref()?.subject.as_ref().ok()?;
                (subject.kind == Kind::Client).then_some(&subject.name)?
            }
        };
        table.limit_of(user).map(|limit| (user.clone(), limit))
    }

    fn owner_of<'a>(&self, shown: &'a Shown) -> Result<&'a Subject, Barred> {
        let subject = shown.subject.as_ref().map_err(|why| Barred::Refused(why.clone()))?;
        let state = self.0.credentials.state();
        let ours = state.subject().map(|own| own.cluster.as_str());
        if ours != Some(&subject.cluster) {
            return refused(format!(
                "the certificate is of the cluster {:?}, and this is {:?}",
                subject.cluster,
                ours.unwrap_or_default()
            ));
        }
        if self.0.credentials.is_revoked(&shown.key_id) {
            return refused(format!(
                "this key of {subject} was revoked: `pinion cert` with --new-key makes another"
            ));
        }
        match wall_clock() > shown.expires {
            true => Err(Barred::Outdated(format!("the certificate of {subject} has expired"))),
            false => Ok(subject),
        }
    }

    /// Fails if the store no longer trusts the authority of a proof's certificate.
    pub(crate) fn check_chain(&self, proof: &Proof) -> Result<(), Barred> {
        match (self.0.credentials.state().tls(), &proof.certificate) {
            (Some(tls), Some(shown)) => tls
                .check_client(&shown.chain)
                .map_err(|error| Barred::Outdated(explain(&error, "client").to_string())),
            _ => Ok(()),
        }
    }
}

fn of_removed_user(subject: &Subject, removed: Duration) -> String {
    format!(
        "an earlier {subject} was removed at {}, and this certificate is not newer: `pinion cert \
         client` makes a new one, and `pinion cert allow` admits one that was backdated",
        utc(removed)
    )
}

fn refused<T>(why: String) -> Result<T, Barred> {
    Err(Barred::Refused(why))
}
