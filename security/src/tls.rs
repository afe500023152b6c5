//! TLS 1.3 by rustls, from the files of a folder.
//!
//! A store is known by its certificate's subject and not by its host, because stores move. Sessions
//! are never resumed, so each connection checks both certificates anew.

mod explain;
pub(crate) mod records;
mod verifier;

pub use rustls::ServerConnection;

pub(crate) use explain::explain;

use crate::folder::Files;
use crate::{Authority, Certificate, Digest, Error, Folder, Key, Secret};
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
    pub(crate) token: Option<Secret>,
    pub(crate) signer: Option<Arc<Authority>>,
    pub(crate) client: Arc<ClientConfig>,
    /// A store has one.
    pub(crate) server: Option<Arc<ServerConfig>>,
    clients: Arc<dyn ClientCertVerifier>,
}

impl Tls {
    pub(crate) fn load(folder: &Folder, files: Files) -> Result<Self, Error> {
        let bytes = files.authorities.as_deref();
        let authorities = folder.parse(Folder::AUTHORITIES, bytes, Certificate::all_of)?;
        let unusable = |error: &dyn std::fmt::Display| {
            folder.wrong(Folder::AUTHORITIES, format!("cannot be used: {error}"))
        };
        let mut roots = RootCertStore::empty();
        let added = authorities.iter().try_for_each(|it| roots.add(it.der.clone()));
        let roots = added.map(|()| Arc::new(roots)).map_err(|error| unusable(&error))?;
        let clients = WebPkiClientVerifier::builder_with_provider(roots.clone(), PROVIDER.clone());
        let clients = clients.allow_unauthenticated().build().map_err(|error| unusable(&error))?;
        let identity = files.chain.as_ref().map(|_| identity(folder, &files)).transpose()?;
        let (own, key) = identity.unzip();
        let cluster = own.as_ref().and_then(|own| own.organization.clone());
        let verifier = Arc::new(StoreVerifier::new(roots, cluster));
        let is_store = own.as_ref().and_then(|own| own.subject.as_ref()?.store()).is_some();
        let mut server = None;
        if let Some(key) = key.as_ref().filter(|_| is_store) {
            let checked = verifier.check(&key.cert[0], &key.cert[1..], now()).and_then(|()| {
                clients.verify_client_cert(&key.cert[0], &key.cert[1..], now()).map(drop)
            });
            checked.map_err(|error| folder.wrong(Folder::CHAIN, explain::own(&error)))?;
            server = Some(server_config(key.clone(), &authorities, clients.clone()));
        }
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
        Ok(Self { files, authorities, own, token, signer, client, server, clients })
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

/// The own certificate, and its chain with the key.
fn identity(folder: &Folder, files: &Files) -> Result<(Certificate, CertifiedKey), Error> {
    let chain = folder.parse(Folder::CHAIN, files.chain.as_deref(), |pem| {
        let chain = Certificate::all_of(pem)?;
        chain[0].owner()?;
        chain[0].check_time().map(|()| chain)
    })?;
    let key = folder.parse(Folder::KEY, files.key.as_deref(), |pem| {
        let none = "has no private key in PEM form, or only an encrypted one";
        let key = PrivateKeyDer::from_pem_slice(pem).map_err(|_| Error::Invalid(none.into()))?;
        let chain = chain.iter().map(|it| it.der.clone()).collect();
        CertifiedKey::from_der(chain, key, &PROVIDER).map_err(|error| {
            Error::Invalid(match error {
                rustls::Error::InconsistentKeys(_) => {
                    "does not fit tls.crt: use the key that the certificate was made for".into()
                }
                other => format!("cannot be used: {other}"),
            })
        })
    })?;
    Ok((chain[0].clone(), key))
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
