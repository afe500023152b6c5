//! Sorting for code that seldom runs.
//!
//! Each call of the standard library's sorts compiles to 5 to 15 KB of code. These functions share
//! one instance. They allocate a list of indexes, and take an indirect call for each comparison.

use std::cmp::Ordering;

/// Stable sorts, with the results of [`slice::sort`] and its variants.
pub trait ColdSort<T> {
    /// Sorts with a function that compares.
    fn cold_sort_by(&mut self, compare: impl FnMut(&T, &T) -> Ordering);

    /// Sorts by a key.
    fn cold_sort_by_key<K: Ord>(&mut self, mut key: impl FnMut(&T) -> K) {
        self.cold_sort_by(|left, right| key(left).cmp(&key(right)));
    }

    /// Sorts in ascending order.
    fn cold_sort(&mut self)
    where
        T: Ord,
    {
        self.cold_sort_by(T::cmp);
    }
}

impl<T> ColdSort<T> for [T] {
    fn cold_sort_by(&mut self, mut compare: impl FnMut(&T, &T) -> Ordering) {
        let order = sorted(self.len(), &mut |left, right| compare(&self[left], &self[right]));
        permute(order, &mut |left, right| self.swap(left, right));
    }
}

/// `collect` for a B-tree, which the standard library builds by a sort of its own.
pub trait ColdCollect: Iterator + Sized {
    /// Inserts the items one by one. Of equal keys the last value stays, as with `collect`.
    fn cold_collect<C: Default + Extend<Self::Item>>(self) -> C {
        let mut collection = C::default();
        collection.extend(self);
        collection
    }
}

impl<I: Iterator> ColdCollect for I {}

/// The indexes of `count` items in their sorted order.
fn sorted(count: usize, compare: &mut dyn FnMut(usize, usize) -> Ordering) -> Vec<usize> {
    let mut order: Vec<usize> = (0..count).collect();
    order.sort_by(|left, right| compare(*left, *right));
    order
}

/// Moves the item at `order[n]` to `n`, one cycle after the other.
fn permute(mut order: Vec<usize>, swap: &mut dyn FnMut(usize, usize)) {
    for first in 0..order.len() {
        let mut target = first;
        while order[target] != first {
            let source = std::mem::replace(&mut order[target], target);
            if source == target {
                break;
            }
            swap(target, source);
            target = source;
        }
        order[target] = target;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_short_list_is_sorted_as_the_standard_library_sorts_it() {
        for length in 0..=6 {
            for digits in 0..5_u32.pow(length) {
                let item = |index| (digits / 5_u32.pow(index) % 5, index);
                let mut items: Vec<_> = (0..length).map(item).collect();
                let mut expected = items.clone();
                expected.sort_by_key(|(key, _)| *key);
                items.cold_sort_by_key(|(key, _)| *key);
                assert_eq!(items, expected);
            }
        }
    }
}
