//! Seeded trees of arbitrary keys, and the parts into which they are split.

use super::*;
use pinion_client::tuple;
use pinion_engine::tree::Samples;
use pinion_runtime::random_u64;
use std::collections::BTreeSet;

const SEEDS: u64 = 60;

fn below(bound: usize) -> usize {
    usize::try_from(random_u64() % bound as u64).unwrap()
}

fn bytes(len: usize, alphabet: &[u8]) -> Vec<u8> {
    (0..len).map(|_| alphabet[below(alphabet.len())]).collect()
}

/// Plays a test for each seed, with raw and transactional keys in turn.
fn for_each_seed(seeds: u64, test: impl AsyncFn(Zone) + Sync) {
    for seed in 0..seeds {
        println!("seed {seed}");
        let zone = if seed % 2 == 0 { Zone::Raw } else { Zone::Transactional };
        sim::run(sim::Config::new(seed), |simulation| simulation.block_on(test(zone)));
    }
}

/// The records of a caller's key, whose values have so many bytes in all.
fn records_of(zone: Zone, key: &[u8], value_bytes: usize) -> Vec<Record> {
    if zone == Zone::Raw {
        return vec![(DEFAULT, zone.stored(key), value_bytes)];
    }
    let count = 1 + below(3) + value_bytes / 2000;
    let past = (1..count).map(|time| (DEFAULT, version(key, time as u64), value_bytes / count));
    past.chain([(ColumnFamily::Write, unversioned(key), value_bytes / count)]).collect()
}

/// A tree with the records in tables of several levels, which overlap or follow each other.
async fn tree_of(mut records: Vec<Record>) -> Tree {
    let tree = empty_tree(TreeOptions { table_bytes: 128 << 10, ..TreeOptions::default() }).await;
    if below(2) == 0 {
        records.sort_by_cached_key(|_| random_u64());
    }
    for table in records.chunks(records.len().div_ceil(1 + below(7))) {
        add_table(&tree, table).await;
        if below(2) == 0 {
            tree.compact_once().await.unwrap();
        }
    }
    tree
}

async fn border_of(tree: &Tree) -> Result<Vec<u8>, Obstacle> {
    split_key(tree, [(Measure::Bytes, tree.size().table_bytes)].into_iter()).await
}

/// Thousandths of the tree's bytes in the smaller part.
async fn smaller_part(tree: &Tree, border: &[u8]) -> u64 {
    let (ranges, mut parts) = ([vec![0]..border.to_vec(), border.to_vec()..vec![0xff]], [0; 2]);
    for family in ColumnFamily::ALL {
        let amounts = tree.usage(family, &ranges, &mut Samples::new(0, 0)).await.unwrap();
        parts = [parts[0] + amounts[0].bytes, parts[1] + amounts[1].bytes];
    }
    parts[0].min(parts[1]) * 1000 / (parts[0] + parts[1])
}

/// Groups of keys with shared prefixes of up to 200 bytes, and stray keys on either side.
fn arbitrary_keys() -> BTreeSet<Vec<u8>> {
    let all: Vec<u8> = (0..=u8::MAX).collect();
    let alphabet = [&all[..], b"0123456789", &[0, 0xff], &[0, 1]][below(4)];
    let (root, mut keys) = (bytes(below(101), alphabet), BTreeSet::new());
    for _ in 0..=below(4) {
        let prefix = [root.clone(), bytes(below(101), alphabet)].concat();
        let count = 100 + below(400);
        keys.extend((0..count).map(|_| [prefix.clone(), bytes(below(24), alphabet)].concat()));
    }
    for _ in 0..below(6) {
        let shared = &root[..below(root.len() + 1)];
        keys.insert([shared, &bytes(below(3), &[0, b'c', 0xff])].concat());
    }
    keys
}

#[test]
fn each_part_has_30_percent_unless_one_key_forbids_it() {
    for_each_seed(SEEDS, async |zone| {
        let keys: Vec<_> = arbitrary_keys().into_iter().collect();
        let mut sizes: Vec<_> = keys.iter().map(|_| 100 + below(900)).collect();
        let giant = below(keys.len());
        if below(3) == 0 {
            sizes[giant] = sizes.iter().sum::<usize>() * (1 + below(20)) / 10;
        }
        let records = keys.iter().zip(&sizes).flat_map(|(key, size)| records_of(zone, key, *size));
        let tree = tree_of(records.collect()).await;
        let border = border_of(&tree).await.unwrap();
        if zone == Zone::Transactional {
            assert!(memcomparable::decode(&border[1..]).is_some(), "{}", Escaped(&border));
        }
        let permille = smaller_part(&tree, &border).await;
        if permille < 300 {
            // The giant key has the middle, so the best borders are those beside it.
            let after = [&keys[giant][..], &[0]].concat();
            let before = smaller_part(&tree, &zone.stored_start(&keys[giant])).await;
            let best = before.max(smaller_part(&tree, &zone.stored_start(&after)).await);
            assert!(sizes[giant] * 3 > sizes.iter().sum(), "{permille} without a giant key");
            assert!(best < 305 && permille + 10 >= best, "{permille}, where {best} is possible");
        }
    });
}

#[test]
fn twenty_tenants_are_split_between_two_of_them() {
    for_each_seed(SEEDS / 3, async |zone| {
        let (application, mut records) = (bytes(below(201), b"abc"), Vec::new());
        let mut tenants = BTreeSet::new();
        while tenants.len() < 20 {
            tenants.insert(String::from_utf8(bytes(1 + below(12), b"ab")).unwrap());
        }
        for tenant in &tenants {
            for row in 0..40 {
                let table = ["customers", "orders"][row % 2];
                let key = tuple::pack((&application[..], tenant.as_str(), table, row as u64));
                records.extend(records_of(zone, &key.unwrap(), 400));
            }
        }
        records.extend([&b""[..], b"config"].iter().flat_map(|key| records_of(zone, key, 1)));
        let tree = tree_of(records).await;
        let border = border_of(&tree).await.unwrap();
        assert!(smaller_part(&tree, &border).await >= 300);
        // That includes the keys that a tenant does not have yet.
        for tenant in &tenants {
            let (start, end) = tuple::range((&application[..], tenant.as_str())).unwrap();
            let is_within = zone.stored_start(&start) < border && border < zone.stored_start(&end);
            assert!(!is_within, "{} divides {tenant}", Escaped(&border));
        }
    });
}
