//! Encodes a tuple.

use super::{
    BYTES, DEPTH_MAX, END, ESCAPE, Element, FALSE, FLOAT32, FLOAT64, LONG_NEGATIVE, LONG_POSITIVE,
    NESTED, NULL, SHORT_BYTES_MAX, TEXT, TRUE, TupleError, UUID, ZERO, sign_mask,
};

/// Most keys fit in so many bytes.
const USUAL_KEY_BYTES: usize = 64;

pub(super) fn key(tuple: &[Element]) -> Result<Vec<u8>, TupleError> {
    let mut key = Vec::with_capacity(USUAL_KEY_BYTES);
    elements(&mut key, tuple, 0)?;
    Ok(key)
}

fn elements(key: &mut Vec<u8>, tuple: &[Element], depth: usize) -> Result<(), TupleError> {
    if depth > DEPTH_MAX {
        return Err(TupleError::TooDeep);
    }
    for element in tuple {
        match element {
            Element::Null if depth == 0 => key.push(NULL),
            Element::Null => key.extend([NULL, ESCAPE]),
            Element::Bytes(bytes) => string(key, BYTES, bytes),
            Element::Text(text) => string(key, TEXT, text.as_bytes()),
            Element::Tuple(nested) => {
                key.push(NESTED);
                elements(key, nested, depth + 1)?;
                key.push(END);
            }
            Element::Int(number) => {
                integer(key, *number < 0, &number.unsigned_abs().to_be_bytes())?;
            }
            Element::BigInt { is_negative, magnitude } => integer(key, *is_negative, magnitude)?,
            Element::Float32(number) => float(key, FLOAT32, &number.to_be_bytes()),
            Element::Float64(number) => float(key, FLOAT64, &number.to_be_bytes()),
            Element::Bool(false) => key.push(FALSE),
            Element::Bool(true) => key.push(TRUE),
            Element::Uuid(bytes) => {
                key.push(UUID);
                key.extend_from_slice(bytes);
            }
        }
    }
    Ok(())
}

fn string(key: &mut Vec<u8>, code: u8, bytes: &[u8]) {
    key.push(code);
    for &byte in bytes {
        key.push(byte);
        if byte == END {
            key.push(ESCAPE);
        }
    }
    key.push(END);
}

fn integer(key: &mut Vec<u8>, is_negative: bool, magnitude: &[u8]) -> Result<(), TupleError> {
    let zeros = magnitude.iter().take_while(|byte| **byte == 0).count();
    let magnitude = &magnitude[zeros..];
    let length = u8::try_from(magnitude.len()).map_err(|_| TupleError::IntegerTooLarge)?;
    match (length <= SHORT_BYTES_MAX, is_negative) {
        (true, true) => key.push(ZERO - length),
        (true, false) => key.push(ZERO + length),
        (false, true) => key.extend([LONG_NEGATIVE, !length]),
        (false, false) => key.extend([LONG_POSITIVE, length]),
    }
    key.extend(magnitude.iter().map(|byte| byte ^ sign_mask(is_negative)));
    Ok(())
}

/// Inverts all bits of a negative float, and only the sign of a positive one.
fn float(key: &mut Vec<u8>, code: u8, bits: &[u8]) {
    let mask = sign_mask(bits[0] >= 0x80);
    key.extend([code, bits[0] ^ (mask | 0x80)]);
    key.extend(bits[1..].iter().map(|byte| byte ^ mask));
}
