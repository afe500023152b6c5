//! Converts between Rust's types and elements.
//!
//! The conversions are inline, so that only the programs that use them compile them.

use super::read::to_u128;
use super::{Element, TupleError};
use bytes::Bytes;

/// What [`pack`](super::pack) takes: a Rust tuple whose members convert into [`Element`], or a list
/// of elements.
#[diagnostic::on_unimplemented(note = "a tuple of one element needs its comma: `(value,)`")]
pub trait IntoTuple {
    /// Returns the elements in their order.
    fn into_elements(self) -> Vec<Element>;
}

/// What [`unpack`](super::unpack) returns: a Rust tuple whose members are [`FromElement`], or a
/// list of elements.
pub trait FromTuple: Sized {
    /// Converts the elements of a key.
    fn from_elements(elements: Vec<Element>) -> Result<Self, TupleError>;
}

/// A type that one element unpacks to.
pub trait FromElement: Sized {
    /// Converts the element, or fails with [`TupleError::Type`].
    fn from_element(element: Element) -> Result<Self, TupleError>;
}

impl IntoTuple for Vec<Element> {
    #[inline]
    fn into_elements(self) -> Vec<Element> {
        self
    }
}

impl IntoTuple for &[Element] {
    #[inline]
    fn into_elements(self) -> Vec<Element> {
        self.to_vec()
    }
}

impl FromTuple for Vec<Element> {
    #[inline]
    fn from_elements(elements: Vec<Element>) -> Result<Self, TupleError> {
        Ok(elements)
    }
}

impl<T: IntoTuple> From<T> for Element {
    fn from(nested: T) -> Self {
        Self::Tuple(nested.into_elements())
    }
}

impl<T: FromTuple> FromElement for T {
    fn from_element(element: Element) -> Result<Self, TupleError> {
        match element {
            Element::Tuple(nested) => T::from_elements(nested),
            other => Err(mismatch("tuple", &other)),
        }
    }
}

impl FromElement for Element {
    #[inline]
    fn from_element(element: Element) -> Result<Self, TupleError> {
        Ok(element)
    }
}

impl<T: Into<Element>> From<Option<T>> for Element {
    fn from(value: Option<T>) -> Self {
        value.map_or(Self::Null, Into::into)
    }
}

impl<T: FromElement> FromElement for Option<T> {
    fn from_element(element: Element) -> Result<Self, TupleError> {
        match element {
            Element::Null => Ok(None),
            other => T::from_element(other).map(Some),
        }
    }
}

impl From<&str> for Element {
    #[inline]
    fn from(text: &str) -> Self {
        Self::Text(text.to_owned())
    }
}

impl From<&[u8]> for Element {
    #[inline]
    fn from(bytes: &[u8]) -> Self {
        Self::Bytes(bytes.to_vec())
    }
}

impl<const N: usize> From<&[u8; N]> for Element {
    fn from(bytes: &[u8; N]) -> Self {
        Self::Bytes(bytes.to_vec())
    }
}

/// Converts types that hold what one variant holds.
macro_rules! scalars {
    ($($type:ty => $variant:ident),*) => {$(
        impl From<$type> for Element {
            #[inline]
            fn from(value: $type) -> Self {
                Self::$variant(value.into())
            }
        }

        impl From<&$type> for Element {
            #[inline]
            fn from(value: &$type) -> Self {
                value.to_owned().into()
            }
        }

        impl FromElement for $type {
            #[inline]
            fn from_element(element: Element) -> Result<Self, TupleError> {
                match element {
                    Element::$variant(value) => Ok(value.into()),
                    other => Err(mismatch(stringify!($type), &other)),
                }
            }
        }
    )*};
}

scalars!(Vec<u8> => Bytes, Bytes => Bytes, String => Text);
scalars!(f32 => Float32, f64 => Float64, bool => Bool);

macro_rules! integers {
    ($($type:ty),*) => {$(
        impl From<$type> for Element {
            #[inline]
            fn from(number: $type) -> Self {
                // Only a `u128` can be too large.
                let big = |_| {
                    Self::BigInt { is_negative: false, magnitude: number.to_be_bytes().to_vec() }
                };
                i128::try_from(number).map_or_else(big, Self::Int)
            }
        }

        impl From<&$type> for Element {
            #[inline]
            fn from(number: &$type) -> Self {
                Self::from(*number)
            }
        }

        impl FromElement for $type {
            #[inline]
            fn from_element(element: Element) -> Result<Self, TupleError> {
                to_integer(&element).ok_or_else(|| mismatch(stringify!($type), &element))
            }
        }
    )*};
}

integers!(i8, i16, i32, i64, i128, isize, u8, u16, u32, u64, u128, usize);

/// Converts Rust's tuples. Each has its length, and a type and a variable for each member.
macro_rules! tuples {
    ($($length:literal: $($type:ident $member:ident)*;)*) => {$(
        impl<$($type: Into<Element>),*> IntoTuple for ($($type,)*) {
            #[inline]
            fn into_elements(self) -> Vec<Element> {
                let ($($member,)*) = self;
                vec![$($member.into()),*]
            }
        }

        impl<$($type: FromElement),*> FromTuple for ($($type,)*) {
            #[inline]
            fn from_elements(elements: Vec<Element>) -> Result<Self, TupleError> {
                let wrong = TupleError::Length { expected: $length, found: elements.len() };
                let [$($member),*] = <[Element; $length]>::try_from(elements).map_err(|_| wrong)?;
                Ok(($($type::from_element($member)?,)*))
            }
        }
    )*};
}

tuples! {
    0: ;
    1: A a;
    2: A a B b;
    3: A a B b C c;
    4: A a B b C c D d;
    5: A a B b C c D d E e;
    6: A a B b C c D d E e F f;
    7: A a B b C c D d E e F f G g;
    8: A a B b C c D d E e F f G g H h;
    9: A a B b C c D d E e F f G g H h I i;
    10: A a B b C c D d E e F f G g H h I i J j;
    11: A a B b C c D d E e F f G g H h I i J j K k;
    12: A a B b C c D d E e F f G g H h I i J j K k L l;
}

fn to_integer<T: TryFrom<i128> + TryFrom<u128>>(element: &Element) -> Option<T> {
    match element {
        Element::Int(number) => T::try_from(*number).ok(),
        Element::BigInt { is_negative: false, magnitude } => T::try_from(to_u128(magnitude)?).ok(),
        _ => None,
    }
}

fn mismatch(expected: &'static str, found: &Element) -> TupleError {
    TupleError::Type { expected, found: format!("{found:?}") }
}
