//! Tuples: the vectors that all clients share, Rust's own types, and random tuples and keys.

use fastrand::Rng;
use pinion_client::tuple::{Element, TupleError, pack, range, unpack};
use pinion_client::{Bytes, Error, ErrorKind};
use serde_json::Value;
use std::cmp::Ordering;

const SEEDS: u64 = 3000;

fn vectors(section: &str) -> Vec<Value> {
    let file = include_str!("../../tests/clients/tuples.json");
    let file: Value = serde_json::from_str(file).expect("JSON");
    let vectors = file[section].as_array().expect("a section");
    assert!(!vectors.is_empty(), "the file has no vector");
    vectors.clone()
}

fn hex(value: &Value) -> Vec<u8> {
    let text = value.as_str().expect("a string");
    let byte = |at| u8::from_str_radix(&text[at..at + 2], 16).expect("hexadecimal");
    (0..text.len()).step_by(2).map(byte).collect()
}

fn hex_array<const N: usize>(value: &Value) -> [u8; N] {
    hex(value).try_into().expect("the length of its type")
}

fn integer(decimal: &str) -> Element {
    if let Ok(number) = decimal.parse() {
        return Element::Int(number);
    }
    let mut magnitude: Vec<u8> = Vec::new();
    for digit in decimal.trim_start_matches('-').bytes() {
        let mut carry = digit - b'0';
        for byte in magnitude.iter_mut().rev() {
            [carry, *byte] = (u16::from(*byte) * 10 + u16::from(carry)).to_be_bytes();
        }
        if carry > 0 {
            magnitude.insert(0, carry);
        }
    }
    Element::BigInt { is_negative: decimal.starts_with('-'), magnitude }
}

fn tuple(value: &Value) -> Vec<Element> {
    let element = |value: &Value| {
        let (kind, value) = value.as_object().and_then(|it| it.iter().next()).expect("a member");
        match kind.as_str() {
            "null" => Element::Null,
            "bytes" => Element::Bytes(hex(value)),
            "text" => value.as_str().expect("text").into(),
            "int" => integer(value.as_str().expect("digits")),
            "float" => f32::from_be_bytes(hex_array(value)).into(),
            "double" => f64::from_be_bytes(hex_array(value)).into(),
            "bool" => value.as_bool().expect("a boolean").into(),
            "uuid" => Element::Uuid(hex_array(value)),
            "tuple" => Element::Tuple(tuple(value)),
            other => panic!("an element of the kind {other}"),
        }
    };
    value.as_array().expect("a tuple").iter().map(element).collect()
}

/// The order of the values, found without their encoding. Unlike `==`, it tells floats by bits.
fn compare(left: &[Element], right: &[Element]) -> Ordering {
    let pairs = left.iter().zip(right).map(|pair| match pair {
        (Element::Bytes(left), Element::Bytes(right)) => left.cmp(right),
        (Element::Text(left), Element::Text(right)) => left.chars().cmp(right.chars()),
        (Element::Tuple(left), Element::Tuple(right)) => compare(left, right),
        (Element::Int(left), Element::Int(right)) => left.cmp(right),
        (
            Element::BigInt { is_negative, magnitude: left },
            Element::BigInt { is_negative: is_other_negative, magnitude: right },
        ) if is_negative == is_other_negative => {
            let order = (left.len(), left).cmp(&(right.len(), right));
            if *is_negative { order.reverse() } else { order }
        }
        (Element::Float32(left), Element::Float32(right)) => left.total_cmp(right),
        (Element::Float64(left), Element::Float64(right)) => left.total_cmp(right),
        (Element::Bool(left), Element::Bool(right)) => left.cmp(right),
        (Element::Uuid(left), Element::Uuid(right)) => left.cmp(right),
        (left, right) => rank(left).cmp(&rank(right)),
    });
    pairs.fold(Ordering::Equal, Ordering::then).then(left.len().cmp(&right.len()))
}

fn rank(element: &Element) -> u8 {
    match element {
        Element::Null => 0,
        Element::Bytes(_) => 1,
        Element::Text(_) => 2,
        Element::Tuple(_) => 3,
        Element::BigInt { is_negative: true, .. } => 4,
        Element::Int(_) => 5,
        Element::BigInt { .. } => 6,
        Element::Float32(_) => 7,
        Element::Float64(_) => 8,
        Element::Bool(_) => 9,
        _ => 10,
    }
}

/// Few different bytes, so that strings share prefixes and are full of escapes.
fn random_bytes(rng: &mut Rng, count: usize) -> Vec<u8> {
    (0..count).map(|_| [0x00, 0x01, 0xfe, 0xff][rng.usize(..4)]).collect()
}

fn random_tuple(rng: &mut Rng) -> Vec<Element> {
    (0..rng.usize(..4)).map(|_| random_element(rng)).collect()
}

fn random_element(rng: &mut Rng) -> Element {
    let count = rng.usize(..4);
    match rng.u8(..10) {
        0 => Element::Null,
        1 => random_bytes(rng, count).into(),
        2 => {
            let characters = ['\0', 'a', '\u{ff}', '\u{ffff}', '\u{10000}'];
            (0..count).map(|_| characters[rng.usize(..5)]).collect::<String>().into()
        }
        3 => random_tuple(rng).into(),
        4 => (rng.i128(..) >> rng.u32(..128)).into(),
        5 => {
            let magnitude = [vec![rng.u8(1..)], random_bytes(rng, 16 + 79 * count)].concat();
            Element::BigInt { is_negative: rng.bool(), magnitude }
        }
        6 => f32::from_bits(rng.u32(..)).into(),
        7 => f64::from_bits(rng.u64(..)).into(),
        8 => rng.bool().into(),
        _ => Element::Uuid(rng.u128(..).to_be_bytes()),
    }
}

#[test]
fn the_vectors_pack_and_unpack() {
    for vector in [vectors("sorted"), vectors("nans")].concat() {
        assert_eq!(pack(tuple(&vector["tuple"])).unwrap(), hex(&vector["packed"]), "{vector}");
    }
    for vector in [vectors("sorted"), vectors("nans"), vectors("also_read")].concat() {
        let unpacked: Vec<Element> = unpack(&hex(&vector["packed"])).unwrap();
        assert!(compare(&unpacked, &tuple(&vector["tuple"])).is_eq(), "{vector}: {unpacked:?}");
    }
}

#[test]
fn the_ranges_are_those_of_the_vectors() {
    for vector in vectors("ranges") {
        let expected = (hex(&vector["start"]), hex(&vector["end"]));
        assert_eq!(range(tuple(&vector["prefix"])).unwrap(), expected, "{vector}");
    }
}

#[test]
fn the_bad_vectors_are_refused() {
    for vector in vectors("refused") {
        let error = unpack::<Vec<Element>>(&hex(&vector["packed"])).expect_err(&vector.to_string());
        assert_eq!(Error::from(error).kind(), ErrorKind::InvalidArgument);
    }
    for vector in vectors("unpackable") {
        assert!(pack(tuple(&vector["tuple"])).is_err(), "{}", vector["why"]);
    }
}

#[test]
fn rusts_own_types_come_back() {
    type Members = (String, Bytes, u128, i128, (Option<u8>, Option<f32>), bool, ());
    let name = "a\0b".to_owned();
    let key = pack((&name, b"\0", u128::MAX, i128::MIN, (None::<u8>, Some(1.5_f32)), true, ()));
    let expected = (name, Bytes::from("\0"), u128::MAX, i128::MIN, (None, Some(1.5)), true, ());
    assert_eq!(unpack::<Members>(&key.unwrap()).unwrap(), expected);
}

#[test]
fn an_integer_has_one_key_whatever_its_type() {
    let padded = Element::BigInt { is_negative: false, magnitude: vec![0, 0, 7] };
    for key in [pack((7_u8,)), pack((7_i64,)), pack((&7_usize,)), pack((7_u128,)), pack((padded,))]
    {
        assert_eq!(key.unwrap(), [0x15, 7]);
    }
    let negative_zero = Element::BigInt { is_negative: true, magnitude: vec![0] };
    assert_eq!(pack((negative_zero,)), pack((0,)));
}

#[test]
fn an_error_says_what_does_not_fit() {
    let key = pack(("users", -1)).unwrap();
    let messages = [
        unpack::<(String,)>(&key).unwrap_err(),
        unpack::<(String, u64)>(&key).unwrap_err(),
        unpack::<(Vec<u8>, i64)>(&key).unwrap_err(),
        unpack::<(String, i64)>(&key[..key.len() - 1]).unwrap_err(),
    ];
    assert_eq!(
        messages.each_ref().map(TupleError::to_string),
        [
            "expected a tuple of 1 elements, but found 2",
            "expected an element of type u64, but found Int(-1)",
            "expected an element of type Vec<u8>, but found Text(\"users\")",
            "the key is not a tuple: the element at byte 7 is cut short",
        ]
    );
}

#[test]
fn keys_sort_as_their_tuples_do_and_a_range_has_the_longer_ones() {
    for seed in 0..SEEDS {
        let mut rng = Rng::with_seed(seed);
        let prefix = random_tuple(&mut rng);
        let (start, end) = range(&prefix[..]).unwrap();
        let mut tuples = Vec::new();
        for _ in 0..8 {
            let shared = prefix[..rng.usize(..=prefix.len())].to_vec();
            let tuple = [shared, random_tuple(&mut rng)].concat();
            let key = pack(&tuple[..]).unwrap();
            assert!(compare(&unpack::<Vec<Element>>(&key).unwrap(), &tuple).is_eq(), "seed {seed}");
            let is_longer = tuple.len() > prefix.len();
            let is_inside = is_longer && compare(&tuple[..prefix.len()], &prefix).is_eq();
            assert_eq!(start <= key && key < end, is_inside, "seed {seed}");
            tuples.push((key, tuple));
        }
        tuples.sort_by(|left, right| left.0.cmp(&right.0));
        for [left, right] in tuples.array_windows() {
            assert_eq!(compare(&left.1, &right.1), left.0.cmp(&right.0), "seed {seed}");
        }
    }
}

#[test]
fn a_damaged_key_is_refused_or_is_the_key_of_another_tuple() {
    let mut refused = 0;
    for seed in 0..SEEDS {
        let mut rng = Rng::with_seed(seed);
        let mut key = pack((random_element(&mut rng), random_tuple(&mut rng))).unwrap();
        let at = rng.usize(..key.len());
        match rng.u8(..3) {
            0 => key.truncate(at),
            1 => key[at] = rng.u8(..0x34),
            _ => key.insert(at, rng.u8(..)),
        }
        match unpack::<Vec<Element>>(&key) {
            Ok(tuple) => assert_eq!(pack(tuple).unwrap(), key, "seed {seed}"),
            Err(_) => refused += 1,
        }
    }
    assert!((SEEDS / 4..SEEDS).contains(&refused), "{refused}");
}
