//! Codes on the wire, from stores of earlier and of later releases.

use super::{read_error, write_error};
use crate::calls::txn::error::{read_txn_error, write_txn_error};
use crate::generated::{common_capnp, txn_capnp};
use crate::{ClientError, ErrorCode, Refusal};
use capnp::message::Builder;
use pinion_types::TxnRefusal;

/// The texts of released stores, written out so that no change of a constant goes unnoticed.
const RELEASED: [(&str, &str); 7] = [
    ("a key's bytes", "keyTooLarge"),
    ("the bytes of a key with a lease", "keyTooLarge"),
    ("a value's bytes", "valueTooLarge"),
    ("the bytes of a transactional value", "valueTooLarge"),
    ("the bytes of a transactional value (while store 2 is of an earlier release", "valueTooLarge"),
    ("the bytes of a computed value", "valueTooLarge"),
    ("the bytes of the present values of a call's keys", "presentValuesTooLarge"),
];

/// Reads a `tooLarge` in the form of each schema.
fn received(what: &str, code: Option<&str>) -> [TxnRefusal; 2] {
    let mut message = Builder::new_default();
    let mut error = message.init_root::<common_capnp::error::Builder<'_>>();
    error.set_message(what);
    error.reborrow().init_too_large();
    if let Some(code) = code {
        error.set_code(code);
    }
    let common = read_error(error.into_reader()).unwrap();

    let mut message = Builder::new_default();
    let mut error = message.init_root::<txn_capnp::error::Builder<'_>>();
    error.reborrow().init_too_large().set_what(what);
    if let Some(code) = code {
        error.set_code(code);
    }
    [common.into(), read_txn_error(error.into_reader()).unwrap()]
}

/// The field `code` with which a store passes a refusal on.
fn sent_code(refusal: &TxnRefusal) -> Option<String> {
    let mut message = Builder::new_default();
    let mut error = message.init_root::<txn_capnp::error::Builder<'_>>();
    write_txn_error(error.reborrow(), refusal);
    let error = error.into_reader();
    if let Ok(txn_capnp::error::Store(inner)) = error.which() {
        assert_eq!(inner.unwrap().get_code().unwrap(), error.get_code().unwrap());
    }
    error.has_code().then(|| error.get_code().unwrap().to_string().unwrap())
}

#[test]
fn the_texts_of_released_stores_get_their_codes() {
    for (what, code) in RELEASED {
        for refusal in received(what, None) {
            assert_eq!(sent_code(&refusal).as_deref(), Some(code), "{what}");
        }
        assert_eq!(received(what, Some(code)), received(what, None), "the text stays");
    }
}

#[test]
fn the_field_decides_and_is_passed_on_whatever_the_text_says() {
    for what in ["the size of a cell", "a key's bytes", ""] {
        for refusal in received(what, Some("valueTooLarge")) {
            assert_eq!(refusal.code(), Some(ErrorCode::ValueTooLarge), "{what}");
            assert_eq!(sent_code(&refusal).as_deref(), Some("valueTooLarge"));
            assert!(refusal.to_string().contains(what), "{refusal}");
        }
    }
    let mut message = Builder::new_default();
    let mut error = message.init_root::<common_capnp::error::Builder<'_>>();
    write_error(error.reborrow(), &Refusal::invalid("store 2 is away"));
    error.set_code("leasesNotReady");
    assert_eq!(read_error(error.into_reader()).unwrap().code(), Some(ErrorCode::LeasesNotReady));
}

#[test]
fn a_code_that_is_unknown_or_of_another_kind_counts_as_none() {
    let what = "the number of a transaction's keys";
    for code in ["ofALaterRelease", "leasesNotReady", ""] {
        assert_eq!(received(what, Some(code)), received(what, None));
    }
    assert_eq!(received(what, None).each_ref().map(sent_code), [None, None]);
}

#[test]
fn the_words_of_a_code_in_a_quoted_key_are_no_code() {
    assert_eq!(Refusal::invalid("key \"the first lease needs all stores\" is twice").code(), None);
    let denied = "user app may not read \"store 1 lacks the authority's key\"";
    assert_eq!(ClientError::Denied(denied.to_owned()).code(), None);
}

#[test]
fn a_quota_travels_as_a_full_disk_with_a_name() {
    for (refusal, name) in [(Refusal::over_quota("a.b@c"), "a.b@c"), (Refusal::DiskFull, "")] {
        let mut message = Builder::new_default();
        let mut error = message.init_root::<common_capnp::error::Builder<'_>>();
        write_error(error.reborrow(), &refusal);
        let error = error.into_reader();
        assert!(matches!(error.which(), Ok(common_capnp::error::DiskFull(()))));
        assert_eq!(error.get_quota().unwrap(), name);
        assert_eq!(refusal.quota().unwrap_or_default(), name);
        assert_eq!(read_error(error).unwrap(), refusal);
    }
}
