//! The crate `pinion` has no new items. This adds what the list of `8dab5aec` leaves open.

use super::super::uses::{returns, some};
use clap::ValueEnum as _;
use pinion::{Builder, Embedded, Error, Io};
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::path::PathBuf;

traits! {
    [Unpin + 'static] Builder, Embedded, Error, Io;
    [RefUnwindSafe + UnwindSafe] Builder, Io;
}

functions! { returns, Builder {
    temp_dir(Builder, &str) -> Builder;
    temp_dir(Builder, String) -> Builder;
    temp_dir(Builder, PathBuf) -> Builder;
}}

functions! { returns, Embedded {
    client(&Embedded) -> &pinion::client::Client;
}}

#[test]
fn the_backends_keep_their_names() {
    assert_eq!(Io::default(), Io::Auto);
    for (io, name) in [(Io::Auto, "auto"), (Io::Uring, "uring"), (Io::Portable, "portable")] {
        assert_eq!(Io::from_str(name, false), Ok(io));
        assert_eq!(serde_json::to_value(io).unwrap(), name);
        assert_eq!(serde_json::from_value::<Io>(name.into()).unwrap(), io);
    }
}

#[test]
fn wrong_settings_are_an_error() {
    assert!(matches!(Embedded::cluster(0), Err(Error::Settings(_))));
    assert!(matches!(Embedded::builder().cores(0).start(), Err(Error::Settings(_))));
}
