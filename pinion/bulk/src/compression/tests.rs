//! Compressed streams: whole, joined, cut and damaged.

use super::*;
use std::io::Write as _;

pub(crate) fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

/// A frame as `zstd --long` writes it into a pipe. Its window is over the decoder's default limit.
pub(crate) fn long_zstd(bytes: &[u8]) -> Vec<u8> {
    const WINDOW_DESCRIPTOR: usize = 5;
    let mut frame = zstd(bytes);
    frame[WINDOW_DESCRIPTOR] = (28 - 10) << 3;
    frame
}

fn zstd(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = zstd::Encoder::new(Vec::new(), 1).unwrap();
    encoder.include_checksum(true).unwrap();
    encoder.write_all(bytes).unwrap();
    // The frame does not declare its size then, but a window.
    encoder.flush().unwrap();
    encoder.finish().unwrap()
}

fn read(bytes: &[u8]) -> Result<Vec<u8>, String> {
    let mut content = Vec::new();
    Decompressed::new(Box::new(Cursor::new(bytes.to_vec())))
        .and_then(|mut input| input.read_to_end(&mut content))
        .map_err(|error| error.to_string())?;
    Ok(content)
}

fn random_text(random: &mut fastrand::Rng) -> Vec<u8> {
    (0..random.usize(..400)).map(|_| random.u8(b'a'..b'e')).collect()
}

#[test]
fn all_members_and_frames_are_read() {
    let skippable = |bytes: &[u8]| [b"\x50\x2a\x4d\x18\x01\0\0\0x", &zstd(bytes)[..]].concat();
    for seed in 0..20 {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut parts: Vec<_> = (0..4).map(|_| random_text(&mut random)).collect();
        parts[random.usize(..4)].clear();
        for compress in [gzip, zstd, long_zstd, skippable, <[u8]>::to_vec] {
            let joined: Vec<u8> = parts.iter().flat_map(|part| compress(part)).collect();
            assert_eq!(read(&joined), Ok(parts.concat()), "seed {seed}");
        }
    }
}

#[test]
fn a_cut_or_changed_stream_is_an_error_or_has_its_content() {
    const SIGNATURE_BYTES: usize = 4;
    for seed in 0..300 {
        let mut random = fastrand::Rng::with_seed(seed);
        let text = random_text(&mut random);
        let whole = if random.bool() { gzip(&text) } else { zstd(&text) };
        let at = random.usize(SIGNATURE_BYTES..whole.len());
        for cut in [whole[..at].to_vec(), [&whole[..], &whole[..at]].concat()] {
            assert!(read(&cut).unwrap_err().contains("cut or damaged"), "seed {seed}");
        }
        let mut changed = whole;
        changed[at] ^= 1 << random.u8(..8);
        match read(&changed) {
            Ok(content) => assert_eq!(content, text, "seed {seed}"),
            Err(error) => assert!(error.contains("cut or damaged"), "seed {seed}: {error}"),
        }
    }
}

#[test]
fn other_compressors_are_named() {
    for (head, name) in
        [(&b"BZh91AY&SY."[..], "bzip2"), (b"\x04\x22\x4d\x18.", "lz4"), (b"\xfd7zXZ\0.", "xz")]
    {
        assert!(read(head).unwrap_err().contains(name));
    }
    assert_eq!(read(b"BZh9\tvalue\n").unwrap(), b"BZh9\tvalue\n");
}

#[test]
fn zeros_may_follow_a_member_but_other_data_may_not() {
    for compress in [gzip, zstd] {
        let member = compress(b"a\t1\n");
        for length in [1, 512, 200_000] {
            let padded = [member.clone(), vec![0; length]].concat();
            assert_eq!(read(&padded).unwrap(), b"a\t1\n");
            let joined = [padded.clone(), gzip(b"b"), zstd(b"c"), padded.clone()].concat();
            assert_eq!(read(&joined).unwrap(), b"a\t1\nbca\t1\n");
            for start in [&member, &padded] {
                let error = read(&[start, &b"b\t2\n"[..]].concat()).unwrap_err();
                assert!(error.contains("other data follows"), "{error}");
                for rest in [&b"S\t2\n"[..], b"(", b"\x1f"] {
                    assert!(read(&[start, rest].concat()).unwrap_err().contains("cut or damaged"));
                }
            }
        }
    }
}

#[test]
fn archives_are_refused_also_within_compressed_data() {
    let tar = |signature: &[u8]| [b"a.tsv", &[0; 252][..], signature, &[0; 300]].concat();
    for (content, cause) in [
        (tar(b"ustar\0"), "tar archive"),
        (tar(b"ustar  \0"), "tar archive"),
        (b"PK\x03\x04\n\0".to_vec(), "archive"),
        (b"7z\xbc\xaf\x27\x1c\0".to_vec(), "archive"),
        (b"!<arch>\na.tsv/".to_vec(), "archive"),
    ] {
        for compress in [gzip, zstd, <[u8]>::to_vec] {
            assert!(read(&compress(&content)).unwrap_err().contains(cause), "{cause}");
        }
    }
    assert!(read(&gzip(&gzip(b"a\t1\n"))).unwrap_err().contains("compressed twice"));
    let text = [&[b'a'; 255][..], b"\tmustard\n"].concat();
    assert_eq!(read(&text).unwrap(), text);
}
