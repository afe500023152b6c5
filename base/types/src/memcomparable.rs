//! Byte strings written so that their order is kept and none is the beginning of another: what a
//! timestamp may follow.
//!
//! Groups of eight bytes, the last one filled up with zeros; behind each a marker, `0xff` less the
//! number of zeros that fill it up. A string whose length is a multiple of eight ends with a group
//! of nothing but filling.

/// Bytes of a group without its marker.
const GROUP_LEN: usize = 8;
/// The marker of a full group, which another one follows.
const FULL: u8 = 0xff;

/// A byte string, encoded.
pub fn encode(bytes: &[u8]) -> Vec<u8> {
    let mut encoded = Vec::with_capacity((bytes.len() / GROUP_LEN + 1) * (GROUP_LEN + 1));
    for_each_group(bytes, |group| encoded.extend_from_slice(group));
    encoded
}

/// Encodes a byte string, and gives each group with its marker to `take`.
#[inline]
pub fn for_each_group(bytes: &[u8], mut take: impl FnMut(&[u8; GROUP_LEN + 1])) {
    let (groups, rest) = bytes.as_chunks::<GROUP_LEN>();
    for content in groups {
        let mut group = [FULL; GROUP_LEN + 1];
        group[..GROUP_LEN].copy_from_slice(content);
        take(&group);
    }
    let mut last = [0; GROUP_LEN + 1];
    last[..rest.len()].copy_from_slice(rest);
    last[GROUP_LEN] = marker(rest.len());
    take(&last);
}

/// The byte string that was encoded as exactly these bytes; `None` when none was.
pub fn decode(encoded: &[u8]) -> Option<Vec<u8>> {
    if encoded_len(encoded)? != encoded.len() {
        return None;
    }
    let mut bytes = Vec::with_capacity(encoded.len());
    for_each_part(encoded, |part| bytes.extend_from_slice(part));
    Some(bytes)
}

/// Bytes of the string that was encoded. It does not check the encoding.
#[inline]
pub fn decoded_len(encoded: &[u8]) -> usize {
    let filling = encoded.last().map_or(0, |marker| usize::from(FULL - marker));
    (encoded.len() / (GROUP_LEN + 1) * GROUP_LEN).saturating_sub(filling)
}

/// The bytes of the encoded string that `bytes` begins with, as far as it is not cut off.
pub fn decode_start(bytes: &[u8]) -> Vec<u8> {
    let mut decoded = Vec::new();
    for group in bytes.chunks(GROUP_LEN + 1) {
        let filling = group.get(GROUP_LEN).map_or(0, |end| usize::from(FULL - end));
        decoded.extend_from_slice(&group[..group.len().min(GROUP_LEN).saturating_sub(filling)]);
        if filling > 0 {
            break;
        }
    }
    decoded
}

/// Gives the bytes of an encoded string to `take`, group by group. It does not check the encoding.
#[inline]
pub fn for_each_part(encoded: &[u8], mut take: impl FnMut(&[u8])) {
    for [content @ .., end] in encoded.as_chunks::<{ GROUP_LEN + 1 }>().0 {
        match *end {
            FULL => take(content),
            end => take(&content[..GROUP_LEN.saturating_sub(usize::from(FULL - end))]),
        }
    }
}

/// How many bytes the encoded string takes that `bytes` begins with; `None` when it begins with
/// none.
pub fn encoded_len(bytes: &[u8]) -> Option<usize> {
    for (number, group) in bytes.as_chunks::<{ GROUP_LEN + 1 }>().0.iter().enumerate() {
        let [content @ .., end] = group;
        if *end == FULL {
            continue;
        }
        let len = (0..GROUP_LEN).find(|len| marker(*len) == *end)?;
        let is_filled = content[len..].iter().all(|byte| *byte == 0);
        return is_filled.then_some((number + 1) * (GROUP_LEN + 1));
    }
    None
}

/// The marker of a last group with so many bytes of the string.
fn marker(len: usize) -> u8 {
    FULL - u8::try_from(GROUP_LEN - len).expect("a group is short")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strings_are_encoded_as_the_course_says() {
        assert_eq!(encode(&[]), [0, 0, 0, 0, 0, 0, 0, 0, 0xf7]);
        assert_eq!(encode(&[42, 0, 5]), [42, 0, 5, 0, 0, 0, 0, 0, 0xfa]);
        let eight = [1, 2, 3, 4, 5, 6, 7, 8];
        assert_eq!(encode(&eight), [&eight[..], &[0xff, 0, 0, 0, 0, 0, 0, 0, 0, 0xf7]].concat());
    }

    #[test]
    fn order_is_kept_and_no_encoded_string_begins_another() {
        let mut strings: Vec<Vec<u8>> =
            vec![vec![], vec![0], vec![0, 0], vec![42], vec![42, 0], vec![0xff]];
        strings.extend((0..20).map(|len| vec![7; len]));
        strings.sort();
        strings.dedup();
        let encoded: Vec<_> = strings.iter().map(|string| encode(string)).collect();
        for pair in encoded.windows(2) {
            assert!(pair[0] < pair[1] && !pair[1].starts_with(&pair[0]), "{pair:?}");
        }
    }

    #[test]
    fn the_length_of_what_is_encoded_is_found_before_whatever_follows() {
        for len in 0..20 {
            let encoded = encode(&vec![7; len]);
            assert_eq!(encoded_len(&[&encoded[..], &[0xff; 8]].concat()), Some(encoded.len()));
            assert_eq!(encoded_len(&encoded[..encoded.len() - 1]), None, "cut off");
            assert_eq!(decode_start(&[&encoded[..], &[0xff; 8]].concat()), vec![7; len]);
            assert_eq!(decode_start(&encoded[..len + len / GROUP_LEN]), vec![7; len]);
            assert_eq!(decode(&encoded), Some(vec![7; len]));
            assert_eq!(decode(&[&encoded[..], &[0]].concat()), None, "something follows");
        }
        assert_eq!(encoded_len(&[1, 2, 3, 4, 5, 6, 7, 8, 9]), None, "no marker");
        assert_eq!(encoded_len(&[1, 2, 3, 4, 5, 6, 7, 8, 0xfa]), None, "filled up with something");
    }
}
