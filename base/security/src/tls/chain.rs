//! The one check of an own certificate, for `pinion cert`, a store's start, its reloads and its
//! readiness.
//!
//! The verifiers of a handshake decide whether a store takes a chain. They ignore the dates and the
//! constraints of a trusted authority, key usages, and a store's hosts. OpenSSL does not, so this
//! module checks those itself. Each fault is the rest of a sentence about the certificate.

#[cfg(test)]
mod tests;

use super::verifier::StoreVerifier;
use super::{algorithms, client_verifier, explain, roots};
use crate::{Certificate, Subject};
use rustls::CertificateError as Fault;
use rustls::pki_types::{ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::Duration;
use x509_parser::prelude::X509Certificate;

/// A certificate with the authorities above it, and what others will make of it.
#[derive(Debug)]
#[non_exhaustive]
pub struct Chain {
    /// The content of `tls.crt`. It is never empty.
    shown: Vec<Certificate>,
    /// The way from the own certificate up to a root, as far as it is known.
    path: Vec<Certificate>,
    /// The index in `path` from which on the certificates are those of `ca.crt`.
    trusted_from: usize,
    /// Whether one of the trusted authorities has signed it, at whatever time.
    is_trusted: bool,
    /// Why a handshake with a store that trusts the same authorities fails.
    refusal: Option<String>,
    /// Why clients that use OpenSSL refuse it, apart from the time.
    flaw: Option<String>,
}

impl Chain {
    /// Judges a certificate and its intermediates at `now`, a time since the Unix epoch.
    ///
    /// # Panics
    /// If `shown` is empty.
    pub fn new(shown: Vec<Certificate>, trusted: &[Certificate], now: Duration) -> Self {
        let anchor = anchor(&shown, trusted, now);
        let mut path = vec![shown[0].clone()];
        climb(&mut path, &shown[1..], anchor, now);
        let trusted_from = path.len();
        path.extend(anchor.cloned());
        climb(&mut path, trusted, None, now);
        let is_trusted = anchor.is_some();
        let mut chain = Self { shown, path, trusted_from, is_trusted, refusal: None, flaw: None };
        chain.flaw = chain.find_flaw();
        chain.refusal = verify(&chain.shown, trusted, now).err().map(|it| chain.explain(&it, now));
        chain
    }

    /// The same for a store that others reach under this name or IP address.
    #[must_use]
    pub(crate) fn at_host(mut self, host: &str) -> Self {
        let own = self.own();
        let (parsed, name) = (ParsedCertificate::try_from(&own.der), ServerName::try_from(host));
        if let (Ok(parsed), Ok(name), None) = (parsed, name, &self.flaw)
            && rustls::client::verify_server_name(&parsed, &name).is_err()
            && !own.hosts.iter().any(|name| may_stand_for(name, host))
        {
            self.flaw = Some(format!(
                "is for {}, and not for the advertised host {host}: renew it with `pinion cert \
                 store --host {host}`, or change --advertise",
                own.hosts.join(", ")
            ));
        }
        self
    }

    /// Why a store or a client must refuse it at `now`. It verifies no signature, so it is cheap.
    pub fn fault(&self, now: Duration) -> Option<String> {
        let untimely = self.untimely(&self.path, now);
        untimely.or_else(|| self.refusal.clone()).or_else(|| self.flaw.clone())
    }

    /// Whether one of the trusted authorities has signed it, even if it is not valid now.
    pub fn is_trusted(&self) -> bool {
        self.is_trusted
    }

    /// The trusted authorities that it depends on.
    pub fn authorities(&self) -> &[Certificate] {
        if self.is_trusted { &self.path[self.trusted_from..] } else { &[] }
    }

    /// What belongs in `tls.crt`, so that it is enough to trust the root.
    pub fn with_intermediates(&self) -> Vec<Certificate> {
        let intermediates = self.authorities().iter().filter(|it| !it.is_root());
        self.path[..self.trusted_from].iter().chain(intermediates).cloned().collect()
    }

    /// When the first certificate of the whole chain expires.
    pub fn expires(&self) -> Duration {
        self.own().expires.min(self.authority_expires().unwrap_or(Duration::MAX))
    }

    /// When the first of its authorities expires, intermediates among them.
    pub fn authority_expires(&self) -> Option<Duration> {
        self.shown[1..].iter().chain(self.authorities()).map(|it| it.expires).min()
    }

    /// Why its owner cannot use it at all. The stores may trust other authorities than a client
    /// does, so only what no store takes counts for a client.
    pub(super) fn unusable(&self, now: Duration) -> Option<String> {
        if self.is_of_store() {
            return self.refusal.clone();
        }
        let untimely = self.untimely(&self.path[..self.trusted_from], now);
        untimely.or_else(|| self.refusal.as_ref().and_then(|_| self.unsupported()))
    }

    fn own(&self) -> &Certificate {
        &self.shown[0]
    }

    fn is_of_store(&self) -> bool {
        is_of_store(self.own())
    }

    /// The sentence for a fault of any certificate of the chain.
    fn about(&self, it: &Certificate, fault: &str) -> String {
        match it.fingerprint == self.own().fingerprint {
            true => fault.to_owned(),
            false => format!("depends on the authority \"{}\", which {fault}", it.name),
        }
    }

    /// A store refuses an expired certificate even if that is shown without need.
    fn untimely(&self, path: &[Certificate], now: Duration) -> Option<String> {
        let expired = self.shown.iter().filter(|it| now > it.expires);
        path.iter().chain(expired).find_map(|it| Some(self.about(it, &it.untimely(now)?)))
    }

    /// The first fault that `find` has for a certificate of the path and its index there.
    fn first(
        &self,
        find: impl Fn(usize, &X509Certificate<'_>) -> Option<String>,
    ) -> Option<String> {
        let fault =
            |(index, it): (usize, &Certificate)| Some(self.about(it, &find(index, &it.x509()?)?));
        self.path.iter().enumerate().find_map(fault)
    }

    fn explain(&self, error: &rustls::Error, now: Duration) -> String {
        let top = &self.path[self.path.len() - 1];
        let precise = match error {
            rustls::Error::InvalidCertificate(Fault::UnknownIssuer) => Some(format!(
                "is of another cluster, or lacks an intermediate: ca.crt does not have the \
                 authority \"{}\"{}",
                top.issuer,
                if top.is_root() { "" } else { ", and neither does tls.crt" }
            )),
            rustls::Error::InvalidCertificate(Fault::BadSignature) => self.unsupported(),
            _ => (self.untimely(&self.path[..self.trusted_from], now))
                .or_else(|| self.unsupported())
                .or_else(|| self.flaw.clone().filter(|_| explain::is_of_use(error))),
        };
        precise.unwrap_or_else(|| explain::own(error))
    }

    fn unsupported(&self) -> Option<String> {
        use algorithms::{HASHES, KEYS};
        self.first(|index, it| {
            if let Some(key) = algorithms::of_public_key(it).filter(|_| index <= self.trusted_from)
            {
                return Some(format!("has {key}; that is not supported: {KEYS}"));
            }
            // Nobody checks the signature of a trusted authority.
            let signature = algorithms::of_signature(it).filter(|_| index < self.trusted_from)?;
            Some(format!("is signed with {signature}; that is not supported: {HASHES}"))
        })
    }

    fn find_flaw(&self) -> Option<String> {
        let is_of_store = self.is_of_store();
        let flaw = self.first(|index, it| {
            let of_role = match index {
                0 => owner_flaw(it).filter(|_| is_of_store),
                _ => {
                    let below = self.path[1..index].iter().filter(|it| !it.is_root()).count();
                    authority_flaw(it, below)
                }
            };
            missing_usage(it, is_of_store).or(of_role)
        });
        let no_host = "names no host: a store's needs its hosts as subject alternative names";
        flaw.or_else(|| (is_of_store && self.own().hosts.is_empty()).then(|| no_host.to_owned()))
    }
}

/// Checks a chain as the other end of a handshake would.
pub(crate) fn verify(
    shown: &[Certificate],
    trusted: &[Certificate],
    now: Duration,
) -> Result<(), rustls::Error> {
    let (own, rest) = shown.split_first().ok_or(rustls::Error::NoCertificatesPresented)?;
    let rest: Vec<_> = rest.iter().map(|it| it.der.clone()).collect();
    let (roots, now) = (roots(trusted)?, UnixTime::since_unix_epoch(now));
    client_verifier(roots.clone())?.verify_client_cert(&own.der, &rest, now)?;
    match is_of_store(own) {
        true => StoreVerifier::new(roots, None).check(&own.der, &rest, now),
        false => Ok(()),
    }
}

fn is_of_store(certificate: &Certificate) -> bool {
    certificate.subject.as_ref().and_then(Subject::store).is_some()
}

/// The trusted authority that has signed a chain. A name is not enough, because an authority's
/// successor may have the same one.
fn anchor<'a>(
    shown: &[Certificate],
    trusted: &'a [Certificate],
    now: Duration,
) -> Option<&'a Certificate> {
    let last_begins = shown.iter().map(|it| it.begins).max()?;
    let has_signed = |by: &&Certificate| {
        let verifies = |time| verify(shown, std::slice::from_ref(by), time).is_ok();
        shown.iter().any(|it| it.raw_issuer == by.raw_name)
            && (verifies(now) || verifies(last_begins))
    };
    best(trusted.iter().filter(has_signed), now)
}

/// Extends a path by the issuers among `pool`, up to a root or to the certificate below `anchor`.
fn climb(
    path: &mut Vec<Certificate>,
    pool: &[Certificate],
    anchor: Option<&Certificate>,
    now: Duration,
) {
    let goes_on = |top: &&Certificate| {
        !top.is_root() && anchor.is_none_or(|it| it.raw_name != top.raw_issuer)
    };
    while let Some(top) = path.last().filter(goes_on) {
        let issuers = pool.iter().filter(|it| it.raw_name == top.raw_issuer && !path.contains(it));
        let Some(issuer) = best(issuers, now) else { return };
        path.push(issuer.clone());
    }
}

/// Of several certificates of one authority, the valid one that lasts longest.
fn best<'a>(all: impl Iterator<Item = &'a Certificate>, now: Duration) -> Option<&'a Certificate> {
    all.max_by_key(|it| ((it.begins..=it.expires).contains(&now), it.expires))
}

fn missing_usage(it: &X509Certificate<'_>, is_of_store: bool) -> Option<String> {
    let usage = it.extended_key_usage().ok()??.value;
    let missing = match (usage.client_auth, usage.server_auth || !is_of_store) {
        (true, true) => return None,
        (true, false) => "serverAuth",
        (false, true) => "clientAuth",
        (false, false) => "clientAuth and serverAuth",
    };
    Some(format!("is not made for this use: its extended key usage lacks {missing}"))
}

fn owner_flaw(it: &X509Certificate<'_>) -> Option<String> {
    let usage = it.key_usage().ok()??.value;
    let is_for_tls = usage.digital_signature() || usage.key_encipherment() || usage.key_agreement();
    let why = "is not made for this use: its key usage lacks digitalSignature";
    (!is_for_tls).then(|| why.to_owned())
}

/// `below` counts the authorities between this one and the own certificate.
fn authority_flaw(it: &X509Certificate<'_>, below: usize) -> Option<String> {
    let (constraints, usage) = (it.basic_constraints().ok()?, it.key_usage().ok()?);
    // OpenSSL takes a root of version 1, or with a key usage alone.
    let is_old_root = it.version().0 == 0 || usage.is_some();
    if !constraints.as_ref().map_or(is_old_root, |it| it.value.ca) {
        return Some("may not sign certificates: its basic constraints lack CA:TRUE".to_owned());
    }
    if usage.is_some_and(|usage| !usage.value.key_cert_sign()) {
        return Some("may not sign certificates: its key usage lacks keyCertSign".to_owned());
    }
    let length = constraints?.value.path_len_constraint?;
    (below > length as usize)
        .then(|| format!("has the path length {length}, and {below} authorities below it"))
}

/// Whether a name may lead clients to an advertised IP address. Stores that advertise the address
/// of a container often have a certificate for the name of their service.
fn may_stand_for(name: &str, advertised: &str) -> bool {
    let is_name = name.parse::<IpAddr>().is_err();
    let fits = |address: IpAddr| match name {
        "localhost" => address == Ipv4Addr::LOCALHOST || address == Ipv6Addr::LOCALHOST,
        _ => !address.is_loopback(),
    };
    is_name && advertised.parse().is_ok_and(fits)
}
