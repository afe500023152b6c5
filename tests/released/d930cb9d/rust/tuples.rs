//! Tuples for keys.

use super::super::uses::{returns, some};
use pinion_client::tuple::{self, Element, FromElement, FromTuple, IntoTuple, TupleError};
use pinion_client::{Bytes, Error};
use std::fmt::Debug;

variants! { Element {
    Null, Bytes(Vec<u8>), Text(String), Tuple(Vec<Element>), Int(i128),
    BigInt { is_negative: bool, magnitude: Vec<u8> }, Float32(f32), Float64(f64), Bool(bool),
    Uuid([u8; 16]),
}}

variants! { TupleError { TooDeep, IntegerTooLarge } }

const _: fn(TupleError) = |error| match error {
    TupleError::Malformed { offset, reason, .. } => returns::<(usize, &str)>((offset, reason)),
    TupleError::Length { expected, found, .. } => returns::<(usize, usize)>((expected, found)),
    TupleError::Type { expected, found, .. } => returns::<(&str, String)>((expected, found)),
    _ => {}
};

traits! {
    [Clone + Debug + PartialEq + Send + Sync] Element;
    [Clone + Eq + std::error::Error + Into<Error> + Send + Sync] TupleError;
    [Into<Element> + FromElement] i8, i16, i32, i64, i128, isize, u8, u16, u32, u64, u128, usize;
    [Into<Element> + FromElement] f32, f64, bool, String, Vec<u8>, Bytes, Option<u8>, Element;
    [Into<Element>] &str, &[u8], &[u8; 2], &String, &u64;
    [IntoTuple + FromTuple] Vec<Element>, (u8,), (String, (u8, bool), f64);
    [IntoTuple] &[Element];
}

/// A program may implement the traits, so they cannot get another required method.
#[derive(Debug, PartialEq)]
struct Order(u64);

impl IntoTuple for Order {
    fn into_elements(self) -> Vec<Element> {
        ("order", self.0).into_elements()
    }
}

impl FromTuple for Order {
    fn from_elements(elements: Vec<Element>) -> Result<Self, TupleError> {
        let (_, Number(number)) = <(String, Number)>::from_elements(elements)?;
        Ok(Self(number))
    }
}

struct Number(u64);

impl FromElement for Number {
    fn from_element(element: Element) -> Result<Self, TupleError> {
        u64::from_element(element).map(Self)
    }
}

#[test]
fn a_key_keeps_its_bytes() -> Result<(), TupleError> {
    let key = tuple::pack(Order(7))?;
    assert_eq!(key, b"\x02order\x00\x15\x07");
    assert_eq!(tuple::unpack::<Order>(&key)?, Order(7));
    Ok(())
}
