//! Checks that the other end of a connection is a store of the cluster.

use super::PROVIDER;
use crate::{Certificate, Digest, Error};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::{verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, OtherError, RootCertStore, SignatureScheme};
use std::sync::Arc;

#[derive(Debug)]
pub(super) struct StoreVerifier {
    trusted: Trusted,
    /// The cluster's name. A client without a certificate does not know it.
    cluster: Option<String>,
}

#[derive(Debug)]
enum Trusted {
    Authorities(Arc<RootCertStore>),
    /// The authority with this fingerprint. A store sends it after its own certificate.
    Fingerprint(Digest),
}

impl StoreVerifier {
    pub(super) fn new(roots: Arc<RootCertStore>, cluster: Option<String>) -> Self {
        Self { trusted: Trusted::Authorities(roots), cluster }
    }

    pub(super) fn pinned(authority: Digest) -> Self {
        Self { trusted: Trusted::Fingerprint(authority), cluster: None }
    }

    pub(super) fn check(
        &self,
        own: &CertificateDer<'_>,
        rest: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), rustls::Error> {
        let roots = match &self.trusted {
            Trusted::Authorities(roots) => roots.clone(),
            Trusted::Fingerprint(wanted) => {
                let other = "the join token is of another cluster, or of an earlier authority";
                let found = rest.iter().find(|der| Digest::of(der) == *wanted);
                let mut roots = RootCertStore::empty();
                roots.add(found.ok_or_else(|| refused(other.to_owned()))?.clone())?;
                Arc::new(roots)
            }
        };
        let (parsed, all) = (ParsedCertificate::try_from(own)?, algorithms().all);
        verify_server_cert_signed_by_trust_anchor(&parsed, &roots, rest, now, all)?;
        let certificate = Certificate::parse(own).map_err(|_| CertificateError::BadEncoding)?;
        let Some(subject) = certificate.subject.filter(|subject| subject.store().is_some()) else {
            let name = certificate.name;
            return Err(refused(format!("the server's certificate is for \"{name}\", no store")));
        };
        match &self.cluster {
            Some(ours) if *ours != subject.cluster => Err(refused(format!(
                "the store's certificate is of the cluster {:?}, and the own one of {ours:?}: use \
                 the certificates of that cluster, or another address",
                subject.cluster
            ))),
            _ => Ok(()),
        }
    }
}

fn algorithms() -> &'static rustls::crypto::WebPkiSupportedAlgorithms {
    &PROVIDER.signature_verification_algorithms
}

fn refused(why: String) -> rustls::Error {
    CertificateError::Other(OtherError(Arc::new(Error::Tls(why)))).into()
}

impl ServerCertVerifier for StoreVerifier {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        rest: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        self.check(own, rest, now).map(|()| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signature, algorithms())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, algorithms())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        algorithms().supported_schemes()
    }
}
