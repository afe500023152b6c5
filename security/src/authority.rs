//! Making keys and certificates. Keys are ECDSA P-256, which every TLS library takes.

use crate::secret::random;
use crate::subject::check_name;
use crate::{Certificate, Error, Kind, Subject};
use pinion_runtime::wall_clock;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, PublicKeyData as _, SerialNumber, SubjectPublicKeyInfo,
};
use std::time::{Duration, UNIX_EPOCH};

/// A certificate is valid from so long before it is made, because clocks differ.
const BACKDATED: Duration = Duration::from_hours(1);
/// How long a certificate can be valid at most.
const VALID_MAX: Duration = Duration::from_hours(100 * 365 * 24);
/// Hosts of a certificate at most.
const HOSTS_MAX: usize = 64;

/// A private key.
pub struct Key(KeyPair);

/// An authority with its key.
pub struct Authority {
    certificate: Certificate,
    issuer: Issuer<'static, KeyPair>,
}

impl Key {
    /// A new key.
    pub fn generate() -> Result<Self, Error> {
        Ok(Self(KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?))
    }

    pub(crate) fn from_pem(pem: &[u8]) -> Result<Self, Error> {
        let why = "has no key in PKCS #8 form: `openssl pkey -in OLD -out NEW` converts one";
        let key = KeyPair::from_pem(&String::from_utf8_lossy(pem));
        key.map(Self).map_err(|_| Error::Invalid(why.to_owned()))
    }

    pub(crate) fn pem(&self) -> String {
        self.0.serialize_pem()
    }

    /// The public key, as the `SubjectPublicKeyInfo` of X.509.
    pub fn public(&self) -> Vec<u8> {
        self.0.subject_public_key_info()
    }
}

impl Authority {
    /// How long an authority is valid by default.
    pub const VALID_FOR: Duration = Duration::from_hours(10 * 365 * 24);
    /// How long the certificates that it signs are valid by default.
    pub const SIGNS_FOR: Duration = Duration::from_hours(365 * 24);

    /// A new authority for the cluster of this name, or of a random one.
    pub fn generate(cluster: Option<&str>, valid_for: Duration) -> Result<Self, Error> {
        let tag = format!("{:012x}", u64::from_le_bytes(random()) >> 16);
        let cluster = cluster.map_or_else(|| format!("pinion-{tag}"), str::to_owned);
        check_name(&cluster)?;
        let mut params = params(Vec::new(), wall_clock() + valid_for.min(VALID_MAX))?;
        params.distinguished_name.push(DnType::OrganizationName, cluster);
        params.distinguished_name.push(DnType::CommonName, format!("Pinion authority {tag}"));
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let Key(key) = Key::generate()?;
        let certificate = Certificate::parse(params.self_signed(&key)?.der())?;
        Ok(Self { certificate, issuer: Issuer::new(params, key) })
    }

    /// The one of these authorities that has the key.
    pub(crate) fn of(authorities: Vec<Certificate>, key: Key) -> Result<Self, Error> {
        let mut all = authorities.into_iter();
        let certificate = all.find(|it| it.public_key == key.0.public_key_raw());
        let certificate = certificate
            .ok_or_else(|| Error::Invalid("is the key of no authority in ca.crt".to_owned()))?;
        let issuer = Issuer::from_ca_cert_der(&certificate.der, key.0)?;
        Ok(Self { certificate, issuer })
    }

    /// Its own certificate.
    pub fn certificate(&self) -> &Certificate {
        &self.certificate
    }

    pub(crate) fn key_pem(&self) -> String {
        self.issuer.key().serialize_pem()
    }

    /// Signs a certificate for the owner of a [public key](Key::public). It expires with the
    /// authority at the latest. Only a store's is valid for hosts, `localhost` among them.
    pub fn sign(
        &self,
        subject: &Subject,
        public_key: &[u8],
        hosts: &[String],
        valid_for: Duration,
    ) -> Result<Certificate, Error> {
        let refused = |error| Error::Invalid(format!("the authority {error}"));
        self.certificate.check_time().map_err(refused)?;
        let is_store = matches!(subject.kind, Kind::Store(_));
        let expires = self.certificate.expires.min(wall_clock() + valid_for.min(VALID_MAX));
        let mut params = params(if is_store { store_hosts(hosts)? } else { Vec::new() }, expires)?;
        params.distinguished_name.push(DnType::OrganizationName, subject.cluster.as_str());
        params.distinguished_name.push(DnType::OrganizationalUnitName, subject.kind.unit());
        params.distinguished_name.push(DnType::CommonName, subject.name.as_str());
        params.is_ca = IsCa::ExplicitNoCa;
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        params.extended_key_usages.extend(is_store.then_some(ExtendedKeyUsagePurpose::ServerAuth));
        let public_key = SubjectPublicKeyInfo::from_der(public_key)?;
        Certificate::parse(params.signed_by(&public_key, &self.issuer)?.der())
    }
}

fn params(hosts: Vec<String>, expires: Duration) -> Result<CertificateParams, Error> {
    let mut params = CertificateParams::new(hosts)?;
    params.distinguished_name = DistinguishedName::new();
    params.not_before = (UNIX_EPOCH + wall_clock().saturating_sub(BACKDATED)).into();
    params.not_after = (UNIX_EPOCH + expires).into();
    params.serial_number = Some(SerialNumber::from_slice(&random::<16>()));
    Ok(params)
}

fn store_hosts(given: &[String]) -> Result<Vec<String>, Error> {
    let is_wrong = |host: &&String| rustls::pki_types::ServerName::try_from(host.as_str()).is_err();
    if let Some(host) = given.iter().find(is_wrong) {
        return Err(Error::Invalid(format!("{host:?} is neither a host name nor an IP address")));
    }
    if given.len() > HOSTS_MAX {
        return Err(Error::Invalid(format!("a certificate has {HOSTS_MAX} hosts at most")));
    }
    let own = ["localhost", "127.0.0.1", "::1"].map(str::to_owned);
    Ok(given.iter().filter(|host| !own.contains(host)).chain(&own).cloned().collect())
}
