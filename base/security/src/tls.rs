//! TLS 1.3 by rustls, from the files of a folder.
//!
//! A store is known by its certificate's subject and not by its host, because stores move. Sessions
//! are never resumed, so each connection checks both certificates anew.

mod algorithms;
pub(crate) mod chain;
mod explain;
pub(crate) mod records;
mod verifier;

pub use rustls::ServerConnection;

pub(crate) use explain::{explain, own as explain_own};

use crate::folder::Files;
use crate::{Authority, Certificate, Digest, Error, Folder, Key, Secret};
use chain::Chain;
use rustls::crypto::CryptoProvider;
use rustls::crypto::ring::{cipher_suite, kx_group};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::TLS13;
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use std::sync::{Arc, LazyLock};
use verifier::StoreVerifier;

/// The first byte of every TLS connection. No first message of Cap'n Proto or HTTP has it.
pub const HANDSHAKE: u8 = 0x16;

/// The fastest algorithms come first. A handshake runs on a core's thread, and a key exchange with
/// P-384 would hold up its calls for milliseconds. rustls prefers that curve wherever it is listed.
static PROVIDER: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| {
    let cipher_suites = vec![
        cipher_suite::TLS13_AES_128_GCM_SHA256,
        cipher_suite::TLS13_AES_256_GCM_SHA384,
        cipher_suite::TLS13_CHACHA20_POLY1305_SHA256,
    ];
    #[expect(
        deprecated,
        reason = "ring lacks post-quantum key exchange, but builds with gcc alone"
    )]
    let ring = rustls::crypto::ring::default_provider();
    let kx_groups = vec![kx_group::X25519, kx_group::SECP256R1];
    Arc::new(CryptoProvider { cipher_suites, kx_groups, ..ring })
});

/// What the files of a folder come to.
pub(crate) struct Tls {
    pub(crate) files: Files,
    pub(crate) authorities: Vec<Certificate>,
    pub(crate) own: Option<Certificate>,
    /// The verdict on `own`.
    pub(crate) chain: Option<Chain>,
    pub(crate) token: Option<Secret>,
    pub(crate) signer: Option<Arc<Authority>>,
    pub(crate) client: Arc<ClientConfig>,
    /// A store has one.
    pub(crate) server: Option<Arc<ServerConfig>>,
    clients: Arc<dyn ClientCertVerifier>,
}

impl Tls {
    /// `host` is the one that a store advertises.
    pub(crate) fn load(folder: &Folder, files: Files, host: Option<&str>) -> Result<Self, Error> {
        let bytes = files.authorities.as_deref();
        let authorities = folder.parse(Folder::AUTHORITIES, bytes, Certificate::all_of)?;
        let unusable = |error| folder.wrong(Folder::AUTHORITIES, explain::own(&error));
        let roots = roots(&authorities).map_err(unusable)?;
        let clients = client_verifier(roots.clone()).map_err(unusable)?;
        let identity = files.chain.as_ref().map(|_| identity(folder, &files)).transpose()?;
        let (shown, key) = identity.unzip();
        let mut own = shown.as_ref().map(|shown| shown[0].clone());
        let now = pinion_runtime::wall_clock();
        let chain = shown.map(|shown| Chain::new(shown, &authorities, now));
        let chain = chain.map(|chain| host.into_iter().fold(chain, Chain::at_host));
        if let (Some(own), Some(chain)) = (&mut own, &chain) {
            chain.unusable(now).map_or(Ok(()), |why| Err(folder.wrong(Folder::CHAIN, why)))?;
            own.chain_expires = chain.expires();
        }
        let cluster = own.as_ref().and_then(|own| own.organization.clone());
        let verifier = Arc::new(StoreVerifier::new(roots, cluster));
        let is_store = own.as_ref().and_then(|own| own.subject.as_ref()?.store()).is_some();
        let server = key.clone().filter(|_| is_store);
        let server = server.map(|key| server_config(key, &authorities, clients.clone()));
        let signer = files.authority_key.as_deref().filter(|_| is_store).map(|pem| {
            let read = |pem: &[u8]| Authority::of(authorities.clone(), Key::from_pem(pem)?);
            folder.parse(Folder::AUTHORITY_KEY, Some(pem), read)
        });
        // The key of a replaced authority must not keep the store from its new certificates.
        let signer = signer.and_then(|read| read.inspect_err(|error| log::warn!("{error}")).ok());
        let token = files.token.as_deref().map(|text| Secret::new(&String::from_utf8_lossy(text)));
        if token.as_ref().is_some_and(|token| token.reveal().is_empty()) {
            return Err(folder.wrong(Folder::TOKEN, "is empty: put a token there, or remove it"));
        }
        let (client, signer) = (client_config(verifier, key), signer.map(Arc::new));
        Ok(Self { files, authorities, own, chain, token, signer, client, server, clients })
    }

    /// Checks a client's chain as a handshake would now.
    pub(crate) fn check_client(&self, chain: &[CertificateDer<'_>]) -> Result<(), rustls::Error> {
        let (first, rest) = chain.split_first().ok_or(rustls::Error::NoCertificatesPresented)?;
        self.clients.verify_client_cert(first, rest, now()).map(drop)
    }
}

/// The settings of a new store, which trusts the authority with this fingerprint.
pub(crate) fn pinned(authority: Digest) -> Arc<ClientConfig> {
    client_config(Arc::new(StoreVerifier::pinned(authority)), None)
}

fn now() -> UnixTime {
    UnixTime::since_unix_epoch(pinion_runtime::wall_clock())
}

fn roots(authorities: &[Certificate]) -> Result<Arc<RootCertStore>, rustls::Error> {
    let mut roots = RootCertStore::empty();
    authorities.iter().try_for_each(|it| roots.add(it.der.clone()))?;
    Ok(Arc::new(roots))
}

fn client_verifier(
    roots: Arc<RootCertStore>,
) -> Result<Arc<dyn ClientCertVerifier>, rustls::Error> {
    let builder = WebPkiClientVerifier::builder_with_provider(roots, PROVIDER.clone());
    builder
        .allow_unauthenticated()
        .build()
        .map_err(|error| rustls::Error::General(error.to_string()))
}

/// The own certificate with its intermediates, and the same with the key.
fn identity(folder: &Folder, files: &Files) -> Result<(Vec<Certificate>, CertifiedKey), Error> {
    let chain = folder.parse(Folder::CHAIN, files.chain.as_deref(), |pem| {
        let chain = Certificate::all_of(pem)?;
        if let Some(index @ 1..) = chain.iter().position(|it| it.subject.is_some()) {
            return Err(Error::Invalid(format!(
                "is in the wrong order: \"{}\" must come first, and the intermediates after it",
                chain[index].name
            )));
        }
        chain[0].owner()?;
        let parsed = rustls::server::ParsedCertificate::try_from(&chain[0].der);
        parsed.map_err(|error| Error::Invalid(explain::own(&error)))?;
        chain[0].check_time().map(|()| chain)
    })?;
    let key = folder.parse(Folder::KEY, files.key.as_deref(), |pem| {
        let none = "has no private key in PEM form, or only an encrypted one";
        let key = PrivateKeyDer::from_pem_slice(pem).map_err(|_| Error::Invalid(none.into()))?;
        let chain = chain.iter().map(|it| it.der.clone()).collect();
        CertifiedKey::from_der(chain, key, &PROVIDER).map_err(|error| match error {
            rustls::Error::InconsistentKeys(_) => Error::Invalid(
                "does not fit tls.crt: use the key that the certificate was made for".into(),
            ),
            other => unsupported_key(pem)
                .unwrap_or_else(|| Error::Invalid(format!("cannot be used: {other}"))),
        })
    })?;
    Ok((chain, key))
}

/// The error for a private key whose kind is not supported.
pub(crate) fn unsupported_key(pem: &[u8]) -> Option<Error> {
    let key = algorithms::of_private_key(&PrivateKeyDer::from_pem_slice(pem).ok()?)?;
    Some(Error::Invalid(format!("has {key}; that is not supported: {}", algorithms::KEYS)))
}

fn client_config(verifier: Arc<StoreVerifier>, key: Option<CertifiedKey>) -> Arc<ClientConfig> {
    let builder = ClientConfig::builder_with_provider(PROVIDER.clone());
    let builder = builder.with_protocol_versions(&[&TLS13]).expect("ring has TLS 1.3");
    let builder = builder.dangerous().with_custom_certificate_verifier(verifier);
    let mut config = match key {
        Some(key) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(key))),
        None => builder.with_no_client_auth(),
    };
    config.resumption = rustls::client::Resumption::disabled();
    Arc::new(config)
}

fn server_config(
    mut key: CertifiedKey,
    authorities: &[Certificate],
    clients: Arc<dyn ClientCertVerifier>,
) -> Arc<ServerConfig> {
    /// A new store finds the authority of its token among these. A long list would not fit.
    const SENT_MAX: usize = 4;
    key.cert.extend(authorities.iter().take(SENT_MAX).map(|it| it.der.clone()));
    let builder = ServerConfig::builder_with_provider(PROVIDER.clone());
    let builder = builder.with_protocol_versions(&[&TLS13]).expect("ring has TLS 1.3");
    let builder = builder.with_client_cert_verifier(clients);
    let mut config = builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(key)));
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    config.ignore_client_order = true;
    Arc::new(config)
}
