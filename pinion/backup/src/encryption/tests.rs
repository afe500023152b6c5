//! Key files, ranges of encrypted files, and the difference between damage and a wrong key.

use super::*;
use age::secrecy::ExposeSecret as _;

/// These keys protect nothing.
const KEY: &str = "AGE-SECRET-KEY-1FAZJCSERW7TLN9RLD4SCRSTU9U0TGCPVATL083J96L5CYEQ4QWTQ0JAQUW";
const OTHER: &str = "AGE-SECRET-KEY-1CPVX8ECDEWPL4NNCL89GL9QS363F4CC0YT57LQ2L0CJ67T5L9U4QFELM44";

fn keys(text: &str) -> Keys {
    Keys::new(EncryptionKey::parse_file(text).unwrap())
}

fn part(bytes: &[u8], range: Range<u64>) -> &[u8] {
    &bytes[usize::try_from(range.start).unwrap()..usize::try_from(range.end).unwrap()]
}

#[test]
fn key_files_are_read_as_editors_save_them() {
    let file = keys(KEY).seal("text".into()).unwrap();
    for text in [
        format!("\u{feff}# created: today\r\n\r\n{KEY}\r\n"),
        format!("\u{feff}{OTHER}\n\u{feff}{KEY}"),
        format!("Public key: age1x\n  {} # old\n", KEY.to_lowercase()),
    ] {
        assert_eq!(keys(&text).open(file.clone()).unwrap(), "text");
    }
}

#[test]
fn other_files_are_named_and_never_quoted() {
    for (text, cause) in [
        ("# public key: age1x\n", "no secret key"),
        ("\nage1x", "line 2 has a public key"),
        ("age-encryption.org/v1\n", "--decrypt"),
        ("-----BEGIN OPENSSH PRIVATE KEY-----", "SSH"),
        ("AGE-PLUGIN-YUBIKEY-1", "plugin"),
        (&KEY[..70], "cut short"),
    ] {
        let error = EncryptionKey::parse_file(text).unwrap_err().to_string();
        assert!(error.contains(cause), "{error}");
    }
    for seed in 0..200 {
        let (mut random, mut text) = (fastrand::Rng::with_seed(seed), KEY.to_owned());
        text.insert(random.usize(..KEY.len()), random.char('\0'..'\u{100}'));
        let shown = format!("{:?}", EncryptionKey::parse_file(&text));
        assert!(!shown.contains(&KEY[20..28]) && !shown.contains(&KEY[60..68]), "seed {seed}");
    }
}

#[test]
fn a_range_needs_only_the_header_and_its_blocks() {
    let (keys, mut random) = (keys(KEY), fastrand::Rng::with_seed(1));
    for size in [0, 1, BLOCK_BYTES, BLOCK_BYTES + 1, 3 * BLOCK_BYTES] {
        let plain: Bytes = (0..size).map(|_| random.u8(..)).collect();
        let file = keys.seal(plain.clone()).unwrap();
        let (_, header_bytes) = keys.examine(&file).unwrap().unwrap();
        let layout = Layout { header_bytes, file_bytes: file.len() as u64 };
        assert_eq!(layout.plain_bytes(), size);
        let starts = [0, 1, BLOCK_BYTES - 1, BLOCK_BYTES, 2 * BLOCK_BYTES, random.u64(..=size)];
        for start in starts.into_iter().filter(|start| *start < size) {
            for range in [start..start + 1, start..size] {
                let blocks = part(&file, layout.blocks_of(&range));
                let read = keys.decrypt(part(&file, 0..header_bytes), blocks, range.clone());
                assert!(read.unwrap().1 == part(&plain, range.clone()), "{range:?} of {size}");
            }
        }
        if size > BLOCK_BYTES {
            let whole_blocks = file.slice_ref(part(&file, 0..header_bytes + STORED_BLOCK_BYTES));
            assert_eq!(keys.open(whole_blocks), Err(OpenError::Damaged));
        }
        assert!(keys.open(file).unwrap() == plain);
    }
}

#[test]
fn no_damage_is_taken_for_a_wrong_key() {
    let keys = keys(KEY);
    let file = keys.seal("text".into()).unwrap();
    for at in MAGIC.len()..file.len() {
        let mut changed = file.to_vec();
        changed[at] ^= 1;
        for bad in [changed.into(), file.slice(..at)] {
            assert_eq!(keys.open(bad), Err(OpenError::Damaged), "byte {at} of {file:?}");
        }
    }
}

/// As in tikv/tikv#7883, a key of another kind must not hide the previous key.
#[test]
fn a_wrong_key_of_any_kind_is_no_damage_and_the_next_one_is_tried() {
    let hybrid = [(); 2].map(|()| age::pq::Identity::generate().to_string());
    let all = [KEY, OTHER, hybrid[0].expose_secret(), hybrid[1].expose_secret()];
    for right in [all[0], all[2]] {
        let file = keys(right).seal("text".into()).unwrap();
        assert_eq!(Keys::default().open(file.clone()), Err(OpenError::MissingKey));
        for wrong in all.into_iter().filter(|key| *key != right) {
            assert_eq!(keys(wrong).open(file.clone()), Err(OpenError::WrongKey));
            assert_eq!(keys(&format!("{wrong}\n{right}")).open(file.clone()).unwrap(), "text");
        }
    }
}
