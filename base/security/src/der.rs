//! Takes values in DER apart and puts them together, where no type of a library fits.

use std::borrow::Cow;
use x509_parser::asn1_rs::{Any, BitString, FromDer as _, Sequence, ToDer as _};

/// The content of a value, without its tag and its length.
pub(crate) fn content(der: &[u8]) -> Option<&[u8]> {
    Any::from_der(der).ok().map(|(_, value)| value.data)
}

/// The encodings of the elements of a sequence.
pub(crate) fn elements(der: &[u8]) -> Option<Vec<&[u8]>> {
    let (mut rest, mut all) = (content(der)?, Vec::new());
    while !rest.is_empty() {
        let (after, _) = Any::from_der(rest).ok()?;
        all.push(rest.strip_suffix(after)?);
        rest = after;
    }
    Some(all)
}

/// The sequence of these encodings.
pub(crate) fn sequence(elements: &[&[u8]]) -> Option<Vec<u8>> {
    Sequence::new(Cow::Owned(elements.concat())).to_der_vec().ok()
}

/// The bit string of these bytes.
pub(crate) fn bits(bytes: &[u8]) -> Option<Vec<u8>> {
    BitString::new(0, bytes).to_der_vec().ok()
}
