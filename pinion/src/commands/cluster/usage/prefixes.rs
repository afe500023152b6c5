//! Guesses the prefixes of keys from samples.
//!
//! A prefix is *named* if it ends with a delimiter or with an element of a tuple. Keys without such
//! a prefix are grouped by their common beginnings, and so are very many small named prefixes.

/// A named prefix is rare if it has at most so many samples. If a level has more rare prefixes than
/// can be told apart, they lose their names.
const RARE_SAMPLES_MAX: usize = 3;
const RARE_NAMES_MAX: usize = 64;
/// Samples with less than one part in so many of a group's bytes do not decide its prefix. An index
/// shortens keys, so they may be no keys at all.
const MINOR_SHARE: u64 = 16;

// The encoding of tuples.
const BYTES: u8 = 0x01;
const TEXT: u8 = 0x02;
const ZERO: u8 = 0x14;
const END: u8 = 0x00;
const ESCAPE: u8 = 0xff;

/// A key or its beginning, and the bytes that it stands for.
pub(super) struct Sample {
    pub(super) key: Vec<u8>,
    pub(super) bytes: u64,
}

pub(super) struct Prefix {
    pub(super) key: Vec<u8>,
    /// 1 for the outermost ones.
    pub(super) depth: u8,
    /// What its samples stand for.
    pub(super) bytes: u64,
}

/// A sample, and the length of its named prefix on the level at hand.
type Named<'a> = (&'a Sample, Option<usize>);

/// Samples with a common prefix of `len` bytes.
struct Group<'a, 'b> {
    samples: &'b [Named<'a>],
    len: usize,
    is_named: bool,
}

/// The prefixes of sorted samples that all begin with `root`, sorted. Those of one depth do not
/// overlap.
pub(super) fn find(
    samples: &[Sample],
    root: &[u8],
    delimiter: Option<&[u8]>,
    depth_max: u8,
) -> Vec<Prefix> {
    let mut prefixes = Vec::new();
    let mut parents = vec![(samples.iter().collect::<Vec<_>>(), root.len(), 1, false)];
    while let Some((samples, len, depth, is_named)) = parents.pop() {
        let samples = with_names(&samples, len, delimiter);
        // Like the files of a folder, the keys of a named prefix are not divided unasked.
        if is_named && samples.iter().all(|(_, name)| name.is_none()) {
            continue;
        }
        for Group { samples, len, is_named } in groups(&samples, len) {
            let key = samples[0].0.key[..len].to_vec();
            prefixes.push(Prefix { key, depth, bytes: bytes_of(samples) });
            if depth < depth_max {
                parents.push((samples.iter().map(|it| it.0).collect(), len, depth + 1, is_named));
            }
        }
    }
    prefixes.sort_by(|a, b| a.key.cmp(&b.key));
    prefixes
}

fn with_names<'a>(samples: &[&'a Sample], from: usize, delimiter: Option<&[u8]>) -> Vec<Named<'a>> {
    let name = |sample: &Sample| Some(from + name_len(sample.key.get(from..)?, delimiter)?);
    let mut samples: Vec<Named<'a>> = samples.iter().map(|it| (*it, name(it))).collect();
    let is_same = |a: &Named<'_>, b: &Named<'_>| {
        a.1 == b.1 && a.1.is_none_or(|len| a.0.key[..len] == b.0.key[..len])
    };
    let is_rare = |same: &[Named<'_>]| same[0].1.is_some() && same.len() <= RARE_SAMPLES_MAX;
    if samples.chunk_by(is_same).filter(|same| is_rare(same)).count() > RARE_NAMES_MAX {
        for same in samples.chunk_by_mut(is_same).filter(|same| is_rare(same)) {
            for (_, name) in same {
                *name = None;
            }
        }
    }
    samples
}

/// Divides the samples of a prefix of `parent_len` bytes.
fn groups<'a, 'b>(all: &'b [Named<'a>], parent_len: usize) -> Vec<Group<'a, 'b>> {
    let (mut groups, mut undivided) = (Vec::new(), vec![(all, true)]);
    while let Some((samples, is_all)) = undivided.pop() {
        let (Some((first, name)), Some((last, last_name))) = (samples.first(), samples.last())
        else {
            continue;
        };
        let len = first.key.iter().zip(&last.key).take_while(|(a, b)| a == b).count();
        let (short, long) = samples.split_at(samples.partition_point(|it| it.0.key.len() == len));
        let named_bytes: u64 =
            samples.iter().filter(|it| it.1.is_some()).map(|it| it.0.bytes).sum();
        if let Some(len) = name.or(*last_name).filter(|name| *name <= len) {
            groups.push(Group { samples, len, is_named: true });
        } else if !short.is_empty() && bytes_of(short) < bytes_of(long) / MINOR_SHARE {
            undivided.push((long, is_all));
        } else if len > parent_len
            && (!is_all || long.is_empty())
            && named_bytes <= bytes_of(samples) / MINOR_SHARE
        {
            groups.push(Group { samples, len, is_named: false });
        } else {
            let parts = long.chunk_by(|a, b| a.0.key[len] == b.0.key[len]);
            undivided.extend(parts.map(|part| (part, false)));
        }
    }
    groups
}

fn bytes_of(samples: &[Named<'_>]) -> u64 {
    samples.iter().map(|(sample, _)| sample.bytes).sum()
}

/// The length of the named prefix that a key begins with. A delimiter at its start does not count,
/// nor one at its end: an index may have made a `:` of a `9`.
fn name_len(key: &[u8], delimiter: Option<&[u8]>) -> Option<usize> {
    if let Some(delimiter) = delimiter {
        let mut ends = 1 + delimiter.len()..key.len();
        return ends.find(|end| !delimiter.is_empty() && key[..*end].ends_with(delimiter));
    }
    match *key.first()? {
        BYTES | TEXT => {
            (2..=key.len()).find(|len| key[len - 1] == END && key.get(*len) != Some(&ESCAPE))
        }
        code if code.abs_diff(ZERO) <= 8 => {
            Some(1 + usize::from(code.abs_diff(ZERO))).filter(|len| *len < key.len())
        }
        _ => {
            let len = (2..key.len()).find(|len| matches!(key[len - 1], b'/' | b':'))?;
            // Binary keys have these bytes by chance.
            let text = str::from_utf8(&key[..len]).ok()?;
            (!text.contains(char::is_control)).then_some(len)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pinion_client::tuple::pack;
    use pinion_types::key::Escaped;

    fn found(keys: &[impl AsRef<[u8]>], delimiter: Option<&str>, depth: u8) -> String {
        let sample = |key: &[u8]| Sample { key: key.to_vec(), bytes: 1 };
        let mut samples: Vec<_> = keys.iter().map(|key| sample(key.as_ref())).collect();
        samples.sort_by(|a, b| a.key.cmp(&b.key));
        let prefixes = find(&samples, b"", delimiter.map(str::as_bytes), depth);
        prefixes.iter().map(|it| Escaped(&it.key).to_string()).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn prefixes_end_at_delimiters_and_at_elements_of_tuples() {
        let keys = ["a/b/1", "a/c/1", "a/c/2", "ab:1", "ab:", "/etc/x/1", "a", "a__b"];
        assert_eq!(found(&keys, None, 1), "/etc/ a/ a__b ab:");
        assert_eq!(found(&keys, None, 3), "/etc/ /etc/x/ a/ a/b/ a/c/ a__b ab:");
        assert_eq!(found(&["a__b/1", "a__c/1", "b__1"], Some("__"), 1), "a__ b__");
        assert_eq!(found(&["a/1", "a/2", "b/1"], Some(""), 1), "a/ b/1");
        let keys =
            [("a/b", 7, "x"), ("a/b", 7, "y"), ("a/b", 300, "x")].map(|it| pack(it).unwrap());
        assert_eq!(found(&keys, None, 2), r"\x02a/b\x00 \x02a/b\x00\x15\x07 \x02a/b\x00\x16\x01,");
    }

    #[test]
    fn keys_without_a_delimiter_are_grouped_by_their_beginnings() {
        let mut keys: Vec<_> = (0..200).map(|number| format!("user{number:03}")).collect();
        assert_eq!(found(&keys, None, 1), "user0 user1");
        keys.extend(["u", "order17", "order1:", "order20"].map(String::from));
        assert_eq!(found(&keys, None, 1), "order user");
        let binary = [b"\0\0\x01/a", b"\0\0\x01/b", b"\0\0\x02\xff/", b"\0\0\x02a/"];
        assert_eq!(found(&binary, None, 1), r"\x00\x00\x01/ \x00\x00\x02");
        assert_eq!(found(&[""; 0], None, 2), "");
    }

    #[test]
    fn very_many_small_prefixes_are_grouped_beside_the_large_ones() {
        let small = (0..300).map(|number| format!("user{number}/name"));
        let keys: Vec<_> = small.chain((0..50).map(|number| format!("logs/{number}"))).collect();
        assert_eq!(found(&keys, None, 1), "logs/ user");
    }
}
