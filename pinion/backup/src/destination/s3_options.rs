//! The options of S3. They exist without the feature `s3` too.

use std::collections::BTreeMap;

/// How to reach S3. It has secrets, so it cannot be printed.
#[derive(Clone)]
#[must_use]
#[cfg_attr(not(feature = "s3"), expect(dead_code, reason = "only the client of S3 reads them"))]
pub struct S3Options {
    pub(super) variables: BTreeMap<String, String>,
    pub(super) instance_credentials: bool,
}

impl S3Options {
    /// The options in the variables that begin with `AWS_`, as the crate `object_store` reads them.
    pub fn from_environment() -> Self {
        let variables = std::env::vars_os()
            .filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()))
            .filter(|(name, value)| name.starts_with("AWS_") && !value.is_empty());
        Self { variables: variables.collect(), instance_credentials: false }
    }

    /// Whether to ask the machine's cloud for credentials if the variables have none. By default
    /// that is an error, and no request is sent.
    pub fn instance_credentials(self, instance_credentials: bool) -> Self {
        Self { instance_credentials, ..self }
    }
}
