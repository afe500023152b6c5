//! Decodes a tuple from a key, which may hold any bytes.

#![warn(clippy::indexing_slicing, clippy::expect_used)]

use super::{
    BYTES, DEPTH_MAX, END, ESCAPE, Element, FALSE, FLOAT32, FLOAT64, LONG_NEGATIVE, LONG_POSITIVE,
    NESTED, NULL, SHORT_BYTES_MAX, TEXT, TRUE, TupleError, UUID, ZERO, sign_mask,
};

/// Why an element is malformed.
type Reason = &'static str;

const CUT: Reason = "is cut short";

pub(super) fn key(key: &[u8]) -> Result<Vec<Element>, TupleError> {
    let mut reader = Reader { rest: key, key_bytes: key.len() };
    let mut tuple = Vec::new();
    while !reader.rest.is_empty() {
        tuple.push(reader.element(0)?);
    }
    Ok(tuple)
}

struct Reader<'a> {
    rest: &'a [u8],
    key_bytes: usize,
}

impl Reader<'_> {
    /// Reads an element of a tuple that is nested `depth` levels deep.
    fn element(&mut self, depth: usize) -> Result<Element, TupleError> {
        let offset = self.key_bytes - self.rest.len();
        let malformed = |reason| TupleError::Malformed { offset, reason };
        if !self.skip(&[NESTED]) {
            return self.scalar().map_err(malformed);
        }
        if depth == DEPTH_MAX {
            return Err(TupleError::TooDeep);
        }
        let mut nested = Vec::new();
        while !self.rest.is_empty() {
            if self.skip(&[NULL, ESCAPE]) {
                nested.push(Element::Null);
            } else if self.skip(&[END]) {
                return Ok(Element::Tuple(nested));
            } else {
                nested.push(self.element(depth + 1)?);
            }
        }
        Err(malformed(CUT))
    }

    fn scalar(&mut self) -> Result<Element, Reason> {
        let [code] = self.array()?;
        Ok(match code {
            NULL => Element::Null,
            BYTES => Element::Bytes(self.string()?),
            TEXT => Element::Text(String::from_utf8(self.string()?).map_err(|_| "is not UTF-8")?),
            LONG_NEGATIVE..=LONG_POSITIVE => self.integer(code)?,
            FLOAT32 => Element::Float32(f32::from_be_bytes(self.float()?)),
            FLOAT64 => Element::Float64(f64::from_be_bytes(self.float()?)),
            FALSE => Element::Bool(false),
            TRUE => Element::Bool(true),
            UUID => Element::Uuid(self.array()?),
            _ => return Err("has an unknown type"),
        })
    }

    fn string(&mut self) -> Result<Vec<u8>, Reason> {
        let mut bytes = Vec::new();
        loop {
            let [byte] = self.array()?;
            if byte == END && !self.skip(&[ESCAPE]) {
                return Ok(bytes);
            }
            bytes.push(byte);
        }
    }

    fn integer(&mut self, code: u8) -> Result<Element, Reason> {
        let is_negative = code < ZERO;
        let mask = sign_mask(is_negative);
        let is_long = matches!(code, LONG_NEGATIVE | LONG_POSITIVE);
        let length = if is_long { self.array::<1>()?[0] ^ mask } else { code.abs_diff(ZERO) };
        let bytes = self.rest.split_off(..usize::from(length)).ok_or(CUT)?;
        let magnitude: Vec<u8> = bytes.iter().map(|byte| byte ^ mask).collect();
        // FoundationDB's Python package writes the largest magnitude of 8 bytes in the long form.
        let is_too_long = is_long && length <= SHORT_BYTES_MAX && magnitude != [0xff; 8];
        if is_too_long || magnitude.first() == Some(&0) {
            return Err("is an integer that is not in its shortest form");
        }
        Ok(match to_i128(is_negative, &magnitude) {
            Some(number) => Element::Int(number),
            None => Element::BigInt { is_negative, magnitude },
        })
    }

    fn float<const N: usize>(&mut self) -> Result<[u8; N], Reason> {
        let mut bits: [u8; N] = self.array()?;
        let (first, others) = bits.split_first_mut().ok_or(CUT)?;
        let mask = sign_mask(*first < 0x80);
        *first ^= mask | 0x80;
        for byte in others {
            *byte ^= mask;
        }
        Ok(bits)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], Reason> {
        let (bytes, rest) = self.rest.split_first_chunk().ok_or(CUT)?;
        self.rest = rest;
        Ok(*bytes)
    }

    /// Consumes `bytes` if they come next, and returns whether they did.
    fn skip(&mut self, bytes: &[u8]) -> bool {
        let Some(rest) = self.rest.strip_prefix(bytes) else { return false };
        self.rest = rest;
        true
    }
}

/// The number of a big-endian magnitude, if it fits.
pub(super) fn to_u128(magnitude: &[u8]) -> Option<u128> {
    let append = |number: u128, byte: &u8| Some(number.checked_mul(256)? | u128::from(*byte));
    magnitude.iter().try_fold(0, append)
}

fn to_i128(is_negative: bool, magnitude: &[u8]) -> Option<i128> {
    let magnitude = to_u128(magnitude)?;
    if is_negative { 0_i128.checked_sub_unsigned(magnitude) } else { magnitude.try_into().ok() }
}
