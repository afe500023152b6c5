//! The message of a refusal for size.
//!
//! A refusal names what is too large by a phrase such as `a key's bytes`. That phrase travels on
//! the wire, and released clients match it. So the sentence is formed only when it is shown.

/// `the key has 4097 bytes; the limit is 4096`. The limit stays a plain number, because released
/// clients look for it in the message.
pub(crate) fn size_message(what: &str, got: u64, limit: u64) -> String {
    let (subject, remark) = what.split_at(what.find(" (").unwrap_or(what.len()));
    let size = if let Some(owner) = subject.strip_suffix("'s bytes") {
        format!("the {} has {got} bytes", owner.strip_prefix("a ").unwrap_or(owner))
    } else if let Some(owner) = subject.strip_prefix("the bytes of ") {
        format!("the size of {owner} is {got} bytes")
    } else {
        format!("{subject} is {got}")
    };
    format!("{size}; the limit is {limit}{remark}")
}

#[cfg(test)]
mod tests {
    use crate::error_code::words;
    use crate::refusal::Refusal;
    use crate::txn_refusal::TxnRefusal;

    #[test]
    fn a_refusal_for_size_is_a_sentence() {
        for (what, expected) in [
            (words::KEY, "the key has 9 bytes; the limit is 8"),
            (words::BUFFERED_VALUE, "the transactional value has 9 bytes; the limit is 8"),
            (words::LEASED_KEY, "the size of a key with a lease is 9 bytes; the limit is 8"),
            ("the number of keys", "the number of keys is 9; the limit is 8"),
            (
                "the bytes of all locks (change fewer keys)",
                "the size of all locks is 9 bytes; the limit is 8 (change fewer keys)",
            ),
        ] {
            let raw = Refusal::TooLarge { what: what.to_owned(), limit: 8, got: 9 };
            let txn = TxnRefusal::TooLarge { what: what.to_owned(), limit: 8, got: 9 };
            assert_eq!([raw.to_string(), txn.to_string()], [expected; 2]);
        }
    }
}
