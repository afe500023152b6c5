//! The errors of rustls, in words that say what to do.

use crate::{Error, utc};
use rustls::{AlertDescription as Alert, CertificateError as Fault};
use std::time::Duration;

/// Why a connection has failed. `other` names its other end.
pub(crate) fn explain(error: &rustls::Error, other: &str) -> Error {
    let refuses = |why: &str| format!("the {other} refuses this end's certificate: {why}");
    Error::Tls(match error {
        rustls::Error::InvalidCertificate(Fault::Other(why)) if why.0.is::<Error>() => {
            why.to_string()
        }
        rustls::Error::InvalidCertificate(_) => format!("the {other}'s certificate {}", own(error)),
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
        rustls::Error::PeerIncompatible(why) => {
            format!("the {other} does not speak TLS 1.3 with a cipher of ours ({why:?})")
        }
        other => format!("TLS has failed: {other}"),
    })
}

/// What is wrong with a certificate, as the rest of a sentence about it.
pub(super) fn own(error: &rustls::Error) -> String {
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
        other => format!("cannot be used: {other}"),
    }
}
