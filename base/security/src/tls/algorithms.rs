//! Names the keys and signatures that ring lacks. It only explains a refusal, and decides none.

use crate::der::{content, elements};
use rustls::pki_types::PrivateKeyDer;
use x509_parser::asn1_rs::{FromDer as _, Oid};
use x509_parser::num_bigint::BigUint;
use x509_parser::objects::{oid_registry, oid2sn};
use x509_parser::prelude::X509Certificate;

/// What to use in place of an unsupported key.
pub(super) const KEYS: &str = "use ECDSA with P-256 or P-384, Ed25519, or RSA of 2048 to 4096 bits";
/// What to use in place of an unsupported signature.
pub(super) const HASHES: &str = "use SHA-256 or SHA-384";

const RSA: &str = "1.2.840.113549.1.1.1";
const ELLIPTIC: &str = "1.2.840.10045.2.1";
const ED25519: &str = "1.3.101.112";
/// P-256 and P-384.
const CURVES: [&str; 2] = ["1.2.840.10045.3.1.7", "1.3.132.0.34"];
/// ECDSA with SHA-256 and SHA-384, Ed25519, and RSA with PSS, SHA-256, SHA-384 and SHA-512.
const SIGNATURES: [&str; 7] = [
    "1.2.840.10045.4.3.2",
    "1.2.840.10045.4.3.3",
    ED25519,
    "1.2.840.113549.1.1.10",
    "1.2.840.113549.1.1.11",
    "1.2.840.113549.1.1.12",
    "1.2.840.113549.1.1.13",
];
const RSA_BITS_MIN: u64 = 2048;
/// ring verifies with larger keys than it signs with.
const RSA_PUBLIC_BITS_MAX: u64 = 8192;
const RSA_PRIVATE_BITS_MAX: u64 = 4096;

/// What a private key is, if that is not supported.
pub(super) fn of_private_key(key: &PrivateKeyDer<'_>) -> Option<String> {
    let parts = elements(key.secret_der())?;
    match key {
        PrivateKeyDer::Pkcs1(_) => rsa(parts.get(1)?, RSA_PRIVATE_BITS_MAX),
        PrivateKeyDer::Sec1(_) => curve(content(parts.get(2)?)?),
        _ => {
            let modulus = || elements(content(parts.get(2)?)?)?.get(1).copied();
            of_key(parts.get(1)?, modulus(), RSA_PRIVATE_BITS_MAX)
        }
    }
}

/// Names the kind of a certificate's key, if that kind is not supported.
pub(super) fn of_public_key(certificate: &X509Certificate<'_>) -> Option<String> {
    let key = certificate.public_key();
    let modulus = elements(&key.subject_public_key.data).and_then(|it| it.first().copied());
    of_key(elements(key.raw)?.first()?, modulus, RSA_PUBLIC_BITS_MAX)
}

/// What a certificate is signed with, if that is not supported.
pub(super) fn of_signature(certificate: &X509Certificate<'_>) -> Option<String> {
    let id = &certificate.signature_algorithm.algorithm;
    (!SIGNATURES.contains(&id.to_id_string().as_str())).then(|| name(id))
}

/// The names in the content of an `AlgorithmIdentifier`: the algorithm, and any curve.
pub(super) fn of_identifier(content: &[u8]) -> String {
    let Ok((rest, id)) = Oid::from_der(content) else { return "an unknown algorithm".to_owned() };
    Oid::from_der(rest).map_or_else(|_| name(&id), |(_, curve)| name(&curve))
}

fn of_key(identifier: &[u8], modulus: Option<&[u8]>, bits_max: u64) -> Option<String> {
    let (parameters, id) = Oid::from_der(content(identifier)?).ok()?;
    match id.to_id_string().as_str() {
        RSA => rsa(modulus?, bits_max),
        ELLIPTIC => curve(parameters),
        ED25519 => None,
        _ => Some(format!("a key of the type {}", name(&id))),
    }
}

fn rsa(modulus: &[u8], bits_max: u64) -> Option<String> {
    let bits = BigUint::from_bytes_be(content(modulus)?).bits();
    (!(RSA_BITS_MIN..=bits_max).contains(&bits)).then(|| format!("an RSA key of {bits} bits"))
}

fn curve(parameters: &[u8]) -> Option<String> {
    match Oid::from_der(parameters) {
        Ok((_, id)) if CURVES.contains(&id.to_id_string().as_str()) => None,
        Ok((_, id)) => Some(format!("a key on the curve {}", name(&id))),
        Err(_) => Some("a key on a curve without a name".to_owned()),
    }
}

/// The usual name, and else that of the library's registry, which lacks several of these.
fn name(id: &Oid<'_>) -> String {
    let digits = id.to_id_string();
    let name = match digits.as_str() {
        "1.3.132.0.35" => "P-521 (secp521r1)",
        "1.3.132.0.33" => "P-224 (secp224r1)",
        "1.3.132.0.10" => "secp256k1",
        "1.3.36.3.3.2.8.1.1.7" => "brainpoolP256r1",
        "1.3.36.3.3.2.8.1.1.11" => "brainpoolP384r1",
        "1.3.36.3.3.2.8.1.1.13" => "brainpoolP512r1",
        "1.3.101.113" => "Ed448",
        "1.2.840.10045.4.1" => "ECDSA and SHA-1",
        "1.2.840.10045.4.3.1" => "ECDSA and SHA-224",
        "1.2.840.10045.4.3.4" => "ECDSA and SHA-512",
        "1.2.840.113549.1.1.4" => "RSA and MD5",
        "1.2.840.113549.1.1.5" => "RSA and SHA-1",
        "1.2.840.113549.1.1.10" => "RSA-PSS",
        "1.2.840.113549.1.1.14" => "RSA and SHA-224",
        other => oid2sn(id, oid_registry()).unwrap_or(other),
    };
    name.to_owned()
}
