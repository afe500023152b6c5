//! Who may do what. docs/security.md has the threat model.
//!
//! - [`Subject`], [`Certificate`], [`Authority`], [`Folder`]: certificates, and their files;
//! - [`Credentials`]: what a process proves about itself, and whom it trusts. They turn sockets
//!   into [`Stream`]s;
//! - [`Table`]: users, roles, the hashes of tokens, and each [`UserLimit`] and [`Quota`], as the
//!   system region keeps them;
//! - [`Gate`]: a store's copy of that table, by which it gives each [`Session`] its [`Rights`];
//! - [`audit`]: the record of logins, refusals and administrators' calls.
//!
//! This crate knows no call of the wire. `pinion-capnp` decides which right each call needs.
//!
//! This crate is internal to Pinion. Its interface is unstable, and may change in any release. Only
//! the items that `pinion-client` re-exports are stable.

pub mod audit;
mod authority;
mod certificate;
mod credentials;
mod der;
mod digest;
mod error;
mod exceeded;
mod folder;
mod gate;
mod generations;
mod limits;
mod narrowing;
pub mod opening;
pub mod rates;
pub mod removals;
mod rights;
mod secret;
mod session;
mod shut_out;
mod simulated;
mod stream;
mod subject;
pub mod table;
pub mod tls;
mod tls_mismatch;
mod utc;

pub use authority::{Authority, Key};
pub use certificate::Certificate;
pub use credentials::{Credentials, Mode};
pub use digest::Digest;
pub use error::Error;
pub use exceeded::{ExceededQuotas, QuotaUse};
pub use folder::Folder;
pub use gate::{Barred, CONFIRMED_MAX, Gate, Proof};
pub use limits::{QUOTAS_MAX, Quota, UserLimit};
pub use rights::{Access, Prefixes, Rights};
pub use secret::{JoinToken, Secret};
pub use session::Session;
pub use shut_out::ShutOut;
pub use stream::Stream;
pub use subject::{Kind, Subject};
pub use table::Table;
pub use tls::chain::Chain;
pub use utc::{utc, utc_millis};
