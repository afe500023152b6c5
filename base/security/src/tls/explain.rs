//! The errors of rustls, in words that say what to do.

use super::algorithms::{self, HASHES, KEYS};
use crate::{Error, utc};
use rustls::{AlertDescription as Alert, CertificateError as Fault};
use std::time::Duration;

const NO_AUTHORITY: &str = "EndEntityUsedAsCa";
const PATH_TOO_LONG: &str = "PathLenConstraintViolated";

/// Why a connection has failed. `other` names its other end.
pub(crate) fn explain(error: &rustls::Error, other: &'static str) -> Error {
    let refuses = |why: &str| Error::CertificateRefused { other, why: why.to_owned() };
    match error {
        rustls::Error::InvalidCertificate(Fault::Other(why)) if why.0.is::<Error>() => {
            Error::Tls(why.to_string())
        }
        rustls::Error::InvalidCertificate(_) => {
            Error::Tls(format!("the {other}'s certificate {}", own(error)))
        }
        rustls::Error::AlertReceived(Alert::CertificateExpired) => {
            refuses("it has expired, or the clocks differ. Renew it with `pinion cert`")
        }
        rustls::Error::AlertReceived(Alert::UnknownCA | Alert::DecryptError) => {
            refuses("it is of another cluster, or its authority is not in the other end's ca.crt")
        }
        rustls::Error::AlertReceived(
            alert @ (Alert::BadCertificate
            | Alert::UnsupportedCertificate
            | Alert::CertificateUnknown),
        ) => refuses(&format!("it is not made for this use ({alert:?})")),
        rustls::Error::PeerIncompatible(why) => Error::Tls(format!(
            "the {other} does not speak TLS 1.3 with a cipher of ours ({why:?})"
        )),
        other => Error::Tls(format!("TLS has failed: {other}")),
    }
}

/// What is wrong with a certificate, as the rest of a sentence about it.
pub(crate) fn own(error: &rustls::Error) -> String {
    let time = |time: &rustls::pki_types::UnixTime| utc(Duration::from_secs(time.as_secs()));
    let rustls::Error::InvalidCertificate(fault) = error else {
        return format!("cannot be used: {error}");
    };
    match fault {
        Fault::ExpiredContext { not_after, .. } => {
            format!("has expired at {}: renew it with `pinion cert`", time(not_after))
        }
        Fault::NotValidYetContext { not_before, .. } => {
            format!("is not valid before {}: check the clocks", time(not_before))
        }
        Fault::UnknownIssuer | Fault::BadSignature => {
            "is of another cluster: no authority in ca.crt has signed it".to_owned()
        }
        Fault::InvalidPurpose | Fault::InvalidPurposeContext { .. } => {
            "is not made for this use: a client's needs the extended key usage clientAuth, and a \
             store's also serverAuth"
                .to_owned()
        }
        Fault::UnsupportedSignatureAlgorithmContext { signature_algorithm_id, .. } => {
            let name = algorithms::of_identifier(signature_algorithm_id);
            format!("has a signature with {name} in its chain that is not supported: {HASHES}")
        }
        Fault::UnsupportedSignatureAlgorithmForPublicKeyContext {
            public_key_algorithm_id, ..
        } => {
            let name = algorithms::of_identifier(public_key_algorithm_id);
            format!("has an authority whose key is {name}; that is not supported: {KEYS}")
        }
        // rustls has no variants for these errors of webpki.
        Fault::Other(why) => match why.to_string().as_str() {
            "CaUsedAsEndEntity" => "is an authority's: its basic constraints need CA:FALSE".into(),
            NO_AUTHORITY => "has an intermediate whose basic constraints lack CA:TRUE".into(),
            PATH_TOO_LONG => "has more intermediates than an authority's path length allows".into(),
            "NameConstraintViolation" => {
                "has a host or a subject that an authority's name constraints do not allow".into()
            }
            "UnsupportedCriticalExtension" => {
                "has a critical extension in its chain that is not supported".into()
            }
            "UnsupportedCertVersion" => {
                "is not of X.509 version 3, or an intermediate is not: sign with extensions".into()
            }
            other => format!("cannot be used: {other}"),
        },
        other => format!("cannot be used: {other}"),
    }
}

/// Whether the error says that a certificate of the chain is not made for its position there.
pub(super) fn is_of_use(error: &rustls::Error) -> bool {
    match error {
        rustls::Error::InvalidCertificate(Fault::Other(why)) => {
            [NO_AUTHORITY, PATH_TOO_LONG].contains(&why.to_string().as_str())
        }
        rustls::Error::InvalidCertificate(fault) => {
            matches!(fault, Fault::InvalidPurpose | Fault::InvalidPurposeContext { .. })
        }
        _ => false,
    }
}
