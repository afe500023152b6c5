//! Keys made of several values, whose bytes sort as the values do.
//!
//! The encoding is that of FoundationDB's tuples. The clients for Python, Go and TypeScript write
//! the same bytes.
//!
//! ```
//! use futures_util::TryStreamExt;
//! use pinion_client::{At, Changes, TxnRange, tuple};
//!
//! # pinion_client_tests::example(async |client| {
//! for (customer, order) in [("ada", 10), ("adam", 1), ("ada", 9)] {
//!     let key = tuple::pack(("orders", customer, order))?;
//!     client.atomic_write(Changes::default().put(&key, b"paid")).await?;
//! }
//!
//! let (start, end) = tuple::range(("orders", "ada"))?;
//! let mut pairs = client.snapshot(At::Now).await?.scan(TxnRange::new(&start, &end));
//! let mut orders = Vec::new();
//! while let Some((key, _)) = pairs.try_next().await? {
//!     let (_, _, order): (String, String, u64) = tuple::unpack(&key)?;
//!     orders.push(order);
//! }
//! assert_eq!(orders, [9, 10]);
//! # Ok(()) });
//! ```
//!
//! Tuples compare element by element. Elements of different types sort in the order of this table.
//!
//! | [`Element`] | packs from | unpacks to |
//! | --- | --- | --- |
//! | `Null` | `None` | `Option<T>` |
//! | `Bytes` | `&[u8]`, `&[u8; N]`, `Vec<u8>`, [`Bytes`](crate::Bytes) | `Vec<u8>`, `Bytes` |
//! | `Text` | `&str`, `String` | `String` |
//! | `Tuple` | a tuple, `Vec<Element>` | a tuple, `Vec<Element>` |
//! | `Int`, `BigInt` | any integer | any integer that can hold the value |
//! | `Float32` | `f32` | `f32` |
//! | `Float64` | `f64` | `f64` |
//! | `Bool` | `bool` | `bool` |
//! | `Uuid` | `Element::Uuid(bytes)` | `Element` |
//!
//! Rust's tuples may have up to 12 elements. A `Vec<Element>` may have any number.

mod convert;
mod read;
mod write;

pub use convert::{FromElement, FromTuple, IntoTuple};

use crate::{Error, Refusal};

/// Levels of nested tuples in a key at most.
const DEPTH_MAX: usize = 32;
/// Bytes of the longest integer whose type code says its length.
const SHORT_BYTES_MAX: u8 = 8;

// The first byte of each element.
const NULL: u8 = 0x00;
const BYTES: u8 = 0x01;
const TEXT: u8 = 0x02;
const NESTED: u8 = 0x05;
const LONG_NEGATIVE: u8 = 0x0b;
/// The codes of short integers lie around this one, as far away as they have bytes.
const ZERO: u8 = 0x14;
const LONG_POSITIVE: u8 = 0x1d;
const FLOAT32: u8 = 0x20;
const FLOAT64: u8 = 0x21;
const FALSE: u8 = 0x26;
const TRUE: u8 = 0x27;
const UUID: u8 = 0x30;

/// Ends bytes, text and a nested tuple.
const END: u8 = 0x00;
/// Follows a zero that is content and not an end. No element begins with it.
const ESCAPE: u8 = 0xff;

/// One value of a tuple. To pack a type of your own, implement `From` for this one.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum Element {
    /// No value.
    Null,
    /// A byte string.
    Bytes(Vec<u8>),
    /// Text, which sorts by its code points.
    Text(String),
    /// A nested tuple.
    Tuple(Vec<Element>),
    /// An integer. Its encoding does not depend on the Rust type that it came from.
    Int(i128),
    /// An integer of any size. [`unpack`] returns it only for one that `Int` cannot hold.
    BigInt {
        /// Whether it is below zero.
        is_negative: bool,
        /// Its absolute value, big-endian, in at most 255 bytes.
        magnitude: Vec<u8>,
    },
    /// A float of 32 bits. Floats sort as by `total_cmp`, so -0.0 and 0.0 are different keys.
    Float32(f32),
    /// A float of 64 bits.
    Float64(f64),
    /// A boolean.
    Bool(bool),
    /// A UUID, as `Uuid::into_bytes` of the crate `uuid` returns it.
    Uuid([u8; 16]),
}

/// Why a tuple cannot be packed or unpacked. `?` turns it into an [`Error`] of the kind
/// [`InvalidArgument`](crate::ErrorKind::InvalidArgument).
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TupleError {
    /// The key is not the encoding of a tuple.
    #[error("the key is not a tuple: the element at byte {offset} {reason}")]
    #[non_exhaustive]
    Malformed {
        /// Where the bad element begins.
        offset: usize,
        /// What is wrong with it.
        reason: &'static str,
    },
    /// The key has more or fewer elements than the Rust tuple.
    #[error("expected a tuple of {expected} elements, but found {found}")]
    #[non_exhaustive]
    Length {
        /// The elements of the Rust tuple.
        expected: usize,
        /// The elements of the key.
        found: usize,
    },
    /// An element has another type, or is an integer that does not fit.
    #[error("expected an element of type {expected}, but found {found}")]
    #[non_exhaustive]
    Type {
        /// The Rust type.
        expected: &'static str,
        /// The element.
        found: String,
    },
    /// Tuples are nested more than 32 levels deep.
    #[error("tuples may be nested at most {DEPTH_MAX} levels deep")]
    TooDeep,
    /// An integer has more than 255 bytes.
    #[error("an integer in a tuple may have at most 255 bytes")]
    IntegerTooLarge,
}

impl From<TupleError> for Error {
    fn from(error: TupleError) -> Self {
        Self::Refused(Refusal::invalid(error.to_string()))
    }
}

/// Returns the key of a tuple. A tuple of one element needs its comma: `("users",)`.
///
/// # Errors
/// [`TupleError::TooDeep`] and [`TupleError::IntegerTooLarge`].
///
/// # Examples
/// ```
/// use pinion_client::tuple::pack;
///
/// assert_eq!(pack(("users", 7))?, b"\x02users\x00\x15\x07");
/// assert!(pack(("users", 9))? < pack(("users", 10))?);
/// # Ok::<(), pinion_client::Error>(())
/// ```
pub fn pack(tuple: impl IntoTuple) -> Result<Vec<u8>, TupleError> {
    write::key(&tuple.into_elements())
}

/// Returns the tuple of a key, as a Rust tuple or as a `Vec<Element>`.
///
/// # Errors
/// [`TupleError::Malformed`] or [`TupleError::TooDeep`] if [`pack`] cannot have made the key, as
/// with FoundationDB's versionstamps. [`TupleError::Length`] or [`TupleError::Type`] if the key
/// does not fit `T`.
///
/// # Examples
/// ```
/// use pinion_client::tuple::{Element, pack, unpack};
///
/// let key = pack(("users", 300))?;
/// let (table, id): (String, u64) = unpack(&key)?;
/// assert_eq!((table.as_str(), id), ("users", 300));
///
/// let elements: Vec<Element> = unpack(&key)?;
/// assert_eq!(elements[1], Element::Int(300));
/// assert!(unpack::<(String, u8)>(&key).is_err());
/// # Ok::<(), pinion_client::Error>(())
/// ```
pub fn unpack<T: FromTuple>(key: &[u8]) -> Result<T, TupleError> {
    T::from_elements(read::key(key)?)
}

/// Returns the start and the exclusive end of the keys of all longer tuples that begin with
/// `prefix`. The key of `prefix` itself lies before the range.
///
/// # Errors
/// As [`pack`].
///
/// # Examples
/// ```
/// use pinion_client::tuple::{pack, range};
///
/// let (start, end) = range(("users", 7))?;
/// let keys = start..end;
/// assert!(keys.contains(&pack(("users", 7, "email"))?));
/// assert!(!keys.contains(&pack(("users", 7))?));
/// assert!(!keys.contains(&pack(("users", 70, "email"))?));
/// # Ok::<(), pinion_client::Error>(())
/// ```
pub fn range(prefix: impl IntoTuple) -> Result<(Vec<u8>, Vec<u8>), TupleError> {
    let key = pack(prefix)?;
    let start = [&key[..], &[NULL]].concat();
    let end = [&key[..], &[ESCAPE]].concat();
    Ok((start, end))
}

/// The mask that inverts the bytes of a negative number, so that a larger magnitude sorts first.
fn sign_mask(is_negative: bool) -> u8 {
    if is_negative { 0xff } else { 0x00 }
}
