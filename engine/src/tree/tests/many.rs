//! Lookups of many keys at once, and the row cache behind them.

use super::*;
use crate::tree::{CompactionFilter, Verdict, Watermarks};

/// The values of keys that need no read.
fn values<'a>(gets: impl IntoIterator<Item = Get<'a>>) -> Vec<Option<Vec<u8>>> {
    let mut values = Vec::new();
    get_many_cached(gets, |position, value| {
        assert_eq!(position, values.len());
        values.push(value.unwrap().map(<[u8]>::to_vec));
    });
    values
}

#[test]
fn each_key_is_looked_up_in_its_own_tree() {
    for caches in [1, 2] {
        simulated(1, |directory| async move {
            let env = || Rc::new(TreeEnv::new(TreeOptions::default(), BlockCache::new(8 << 20)));
            let envs = [env(), env()];
            let keys: Vec<_> = (0..6000).map(key).collect();
            let value = |count: usize, number| format!("{number} of {count}").into_bytes();
            let mut trees = Vec::new();
            // Their memtables have indexes of different heights.
            for (number, count) in [0, 1, 300, 6000].into_iter().enumerate() {
                let directory = directory.join(number.to_string());
                pinion_runtime::fs::create_dir_all(&directory).await.unwrap();
                let env = envs[number % caches].clone();
                let mut fixture = Fixture::open(directory, env, TreeState::default()).await;
                for (number, key) in keys[..count].iter().enumerate() {
                    fixture.put(key, &value(count, number));
                    if number == 100 {
                        fixture.flush().await;
                    }
                }
                fixture.get(&keys[0]).await;
                trees.push((fixture.tree, count));
            }
            let all = || (0..keys.len()).flat_map(|key| trees.iter().map(move |tree| (tree, key)));
            let expected: Vec<_> =
                all().map(|((_, count), key)| (key < *count).then(|| value(*count, key))).collect();
            for _ in 0..2 {
                let gets = all().map(|((tree, _), key)| Get::new(tree, Values, &keys[key]));
                assert_eq!(values(gets), expected);
            }
            assert_eq!(envs[0].cache.stats().hits > 6000, caches == 1, "hits of rows");
        });
    }
}

#[test]
fn a_lookup_may_run_within_another() {
    simulated(1, |directory| async {
        let mut fixture = Fixture::new(directory, tiny()).await;
        fixture.put(b"key", b"value");
        let get = Get::new(&fixture.tree, Values, b"key");
        let mut inner = Vec::new();
        get_many_cached([get], |_, _| inner = values([get]));
        assert_eq!(inner, [Some(b"value".to_vec())]);
    });
}

#[test]
fn rows_go_with_the_keys_that_a_split_or_a_filter_removes() {
    struct DeletesAll;
    impl CompactionFilter for DeletesAll {
        fn judge(&self, _: ColumnFamily, _: &[u8], _: &[u8], _: Watermarks) -> Verdict {
            Verdict::Delete
        }
    }
    simulated(1, |directory| async {
        let env = TreeEnv::new(tiny(), BlockCache::new(1 << 20)).with_filter(Rc::new(DeletesAll));
        let mut fixture = Fixture::open(directory, Rc::new(env), TreeState::default()).await;
        for _ in 0..2 {
            fixture.put(b"a", b"value");
            fixture.put(b"z", b"value");
            fixture.flush().await;
        }
        assert!(fixture.get(b"z").await.is_some());
        let narrowed = fixture.tree.state().bounded(b"", b"m");
        fixture.sink.state.replace(narrowed.clone());
        fixture.tree.install(narrowed).await.unwrap();
        assert_eq!(values([Get::new(&fixture.tree, Values, b"z")]), [None]);
        assert!(fixture.get(b"a").await.is_some());
        fixture.compact_all().await;
        assert_eq!(values([Get::new(&fixture.tree, Values, b"a")]), [None]);
    });
}
