//! Why certificates cannot be made, read or used.

use std::io;
use std::path::PathBuf;

/// A failure. Its message says what to do, and never has a secret.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
#[expect(missing_docs, reason = "the message of each variant explains its fields")]
pub enum Error {
    #[error("cannot {action} {}: {error}", .path.display())]
    Io { action: &'static str, path: PathBuf, error: io::Error },
    #[error("{} {why}", .path.display())]
    File { path: PathBuf, why: String },
    /// A name, a host or a token is not valid.
    #[error("{0}")]
    Invalid(String),
    /// The two ends of a connection do not agree on TLS, or this end refuses the other's
    /// certificate.
    #[error("{0}")]
    Tls(String),
    /// The other end of a connection refuses this end's certificate.
    #[error("the {other} refuses this end's certificate: {why}")]
    CertificateRefused { other: &'static str, why: String },
    #[error(
        "the store speaks no TLS: connect without certificates, or give the store its own (see \
         `pinion cert`)"
    )]
    NoTls,
}

impl Error {
    /// The failure that the error of a [`Stream`](crate::Stream) carries, if any.
    pub fn within(error: &io::Error) -> Option<&Self> {
        error.get_ref()?.downcast_ref()
    }
}

impl From<Error> for io::Error {
    fn from(error: Error) -> Self {
        Self::new(io::ErrorKind::InvalidData, error)
    }
}

impl From<rcgen::Error> for Error {
    fn from(error: rcgen::Error) -> Self {
        Self::Invalid(format!("cannot make a certificate: {error}"))
    }
}
