//! Refusals on the wire. The expected fields are written out as released stores send them.

use super::{read_error, write_error, write_worded_error};
use crate::calls::txn::error::{read_txn_error, write_txn_error};
use crate::convert::text;
use crate::generated::common_capnp::error::{self, WhichReader};
use crate::generated::txn_capnp;
use crate::generated::watch_capnp::next_answer;
use crate::interface::{AnswerOf, write_answer};
use crate::watch::Next;
use crate::{ErrorCode, Refusal};
use capnp::message::Builder;
use capnp_rpc::rpc_capnp;
use pinion_types::{Oversized, Timestamp, TxnRefusal};
use std::time::Duration;

/// Sends a refusal in the form of each schema, checks that it arrives unchanged, and passes the
/// fields to `check`.
fn round_trip(refusal: &Refusal, code: &str, check: impl Fn(WhichReader<'_>, error::Reader<'_>)) {
    let mut message = Builder::new_default();
    let mut error = message.init_root::<error::Builder<'_>>();
    write_error(error.reborrow(), refusal);
    let error = error.into_reader();
    assert_eq!(error.get_code().unwrap(), code);
    assert_eq!(read_error(error).unwrap(), *refusal);
    check(error.which().unwrap(), error);
    assert_eq!(sent_code(&refusal.clone().into()).unwrap_or_default(), code);
}

/// The field `code` with which a store passes a refusal of a transaction on.
fn sent_code(refusal: &TxnRefusal) -> Option<String> {
    let mut message = Builder::new_default();
    let mut error = message.init_root::<txn_capnp::error::Builder<'_>>();
    write_txn_error(error.reborrow(), refusal);
    let error = error.into_reader();
    if let Ok(txn_capnp::error::Store(inner)) = error.which() {
        assert_eq!(inner.unwrap().get_code().unwrap(), error.get_code().unwrap());
    }
    assert_eq!(read_txn_error(error).unwrap(), *refusal);
    assert_eq!(text(error.get_message().unwrap()), refusal.to_string());
    error.has_code().then(|| text(error.get_code().unwrap()))
}

/// Reads a `tooLarge` in the form of each schema.
fn received(what: &str, code: Option<&str>) -> [TxnRefusal; 2] {
    let mut message = Builder::new_default();
    let mut error = message.init_root::<error::Builder<'_>>();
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

#[test]
fn a_rate_limit_travels_as_a_busy_server_with_a_code() {
    let retry_after = Duration::from_millis(1500);
    let limited = Refusal::RateLimited { retry_after };
    for (refusal, code) in [(&limited, "rateLimited"), (&Refusal::ServerBusy { retry_after }, "")] {
        round_trip(refusal, code, |kind, _| {
            assert!(matches!(kind, WhichReader::ServerBusy(it) if it.get_retry_after_ms() == 1500));
        });
    }
    let mut message = Builder::new_default();
    let mut error = message.init_root::<error::Builder<'_>>();
    write_worded_error(error.reborrow(), &limited, "user app is over its limit");
    assert_eq!(error.reborrow_as_reader().get_message().unwrap(), "user app is over its limit");
    assert_eq!(read_error(error.into_reader()).unwrap(), limited);
}

#[test]
fn a_refused_watch_has_its_text_and_its_code() {
    let check = |refusal: TxnRefusal, answer: AnswerOf<Next>| {
        let message = write_answer(0, &answer);
        let root = message.get_root_as_reader::<rpc_capnp::message::Reader<'_>>().unwrap();
        let Ok(rpc_capnp::message::Return(returned)) = root.which() else { panic!("no return") };
        let Ok(rpc_capnp::return_::Results(payload)) = returned.unwrap().which() else {
            panic!("no results")
        };
        let results: next_answer::Reader<'_> = payload.unwrap().get_content().get_as().unwrap();
        let Ok(next_answer::Error(error)) = results.which() else { panic!("no error") };
        let error = error.unwrap();
        assert_eq!(text(error.get_message().unwrap()), refusal.to_string());
        assert_eq!(error.get_code().unwrap(), refusal.code().map_or("", ErrorCode::name));
    };
    check(Refusal::CutOff.into(), Err(Refusal::CutOff));
    for refusal in [TxnRefusal::TooOld(Timestamp(7)), TxnRefusal::FromFuture(Timestamp(7))] {
        check(refusal.clone(), Ok(Err(refusal.into())));
    }
}

#[test]
fn a_quota_travels_as_a_full_disk_with_a_name() {
    let exceeded = [None, Some(&b""[..]), Some(b"a/")].map(|prefix| {
        let prefix = prefix.map(Box::from);
        (Refusal::QuotaExceeded { quota: "a.b@c".into(), prefix }, "quotaExceeded", "a.b@c")
    });
    for (refusal, code, name) in exceeded.into_iter().chain([(Refusal::DiskFull, "", "")]) {
        assert_eq!(refusal.quota().unwrap_or_default(), name);
        round_trip(&refusal, code, |kind, error| {
            assert!(matches!(kind, WhichReader::DiskFull(())));
            assert_eq!(error.get_quota().unwrap(), name);
        });
    }
}

#[test]
fn a_store_that_is_cut_off_is_not_the_leader_of_region_0() {
    round_trip(&Refusal::CutOff, "cutOff", |kind, _| {
        let WhichReader::NotLeader(group) = kind else { panic!("another kind") };
        assert_eq!((group.get_region_id(), group.has_leader()), (0, false));
    });
}

#[test]
fn a_key_without_a_region_travels_as_a_missing_region_0() {
    round_trip(&Refusal::NoRegionForKey, "", |kind, error| {
        assert!(matches!(kind, WhichReader::RegionNotFound(it) if it.get_region_id() == 0));
        let message = "region 0 is not on this store; ask for the regions again";
        assert_eq!(error.get_message().unwrap(), message);
    });
}

#[test]
fn an_invalid_argument_travels_with_its_reason() {
    let why = "the range ends before it starts";
    round_trip(&Refusal::invalid(why), "", |kind, error| {
        assert!(matches!(kind, WhichReader::InvalidArgument(())));
        assert_eq!(error.get_message().unwrap(), why);
    });
}

#[test]
fn the_subject_of_a_refusal_for_size_travels_as_a_phrase() {
    let present = "the bytes of the present values of a call's keys";
    for (what, phrase, code) in [
        (Oversized::Key, "a key's bytes", "keyTooLarge"),
        (Oversized::LeasedKey, "the bytes of a key with a lease", "keyTooLarge"),
        (Oversized::Value, "a value's bytes", "valueTooLarge"),
        (Oversized::TxnValue, "the bytes of a transactional value", "valueTooLarge"),
        (Oversized::BufferedValue, "a transactional value's bytes", "valueTooLarge"),
        (Oversized::ComputedValue, "the bytes of a computed value", "valueTooLarge"),
        (Oversized::PresentValues, present, "presentValuesTooLarge"),
        (Oversized::Answer, "the bytes of the answer", ""),
        (Oversized::ForwardedAnswer, "the bytes of a forwarded answer", ""),
        (Oversized::other("the number of keys"), "the number of keys", ""),
    ] {
        let refusal = Refusal::TooLarge { what: what.clone(), limit: 8, got: 9 };
        round_trip(&refusal, code, |kind, error| {
            assert!(matches!(kind, WhichReader::TooLarge(_)));
            assert_eq!(error.get_message().unwrap(), phrase);
        });
        let of_txn = TxnRefusal::TooLarge { what, limit: 8, got: 9 };
        assert_eq!(sent_code(&of_txn).unwrap_or_default(), code);
        // Other clients make their message of the phrase.
        let of_phrase = Refusal::TooLarge { what: Oversized::other(phrase), limit: 8, got: 9 };
        assert_eq!(refusal.to_string(), of_phrase.to_string());
    }
}

#[test]
fn the_field_decides_and_is_passed_on_whatever_the_text_says() {
    for what in ["the size of a cell", "a key's bytes", ""] {
        for refusal in received(what, Some("valueTooLarge")) {
            assert_eq!(refusal.code(), Some(ErrorCode::ValueTooLarge), "{what}");
            assert_eq!(sent_code(&refusal).as_deref(), Some("valueTooLarge"));
        }
    }
    let remark = "(while store 2 does not answer)";
    let what = format!("the bytes of a transactional value {remark}");
    for refusal in received(&what, Some("valueTooLarge")) {
        assert!(refusal.to_string().ends_with(remark), "{refusal}");
    }
}

#[test]
fn a_code_that_is_unknown_or_of_another_kind_counts_as_none() {
    let what = "the number of a transaction's keys";
    for code in ["ofALaterRelease", "cutOff", ""] {
        assert_eq!(received(what, Some(code)), received(what, None));
    }
    assert_eq!(received(what, None).each_ref().map(sent_code), [None, None]);
}
