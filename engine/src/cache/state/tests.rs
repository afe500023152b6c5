//! The lists and the accounts of the slots, and the order of eviction.

use super::*;
use crate::table::hash_key;
use crate::table::tests::block_of;

const BUDGET: usize = 256 << 10;

fn key(table: u64, offset: u64) -> BlockKey {
    BlockKey { table, offset }
}

fn slots_of<'a>(state: &'a CacheState, links: &ListNodes, list: SlotList) -> Vec<&'a CacheSlot> {
    let indexes = std::iter::successors(list.first(), |index| links.next(*index));
    indexes.map(|index| &state.slots[index as usize]).collect()
}

fn assert_consistent(state: &CacheState) {
    let queues = state.queues.map(|list| slots_of(state, &state.queue_links, list));
    let bytes = queues.each_ref().map(|slots| slots.iter().map(|it| it.charge()).sum::<usize>());
    assert_eq!(bytes[CacheQueue::Small as usize], state.small_bytes);
    assert_eq!(bytes.iter().sum::<usize>(), state.block_bytes);
    assert_eq!(queues.iter().map(Vec::len).sum::<usize>(), state.index.len());
    let mut listed = 0;
    for (table, list) in &state.tables {
        let slots = slots_of(state, &state.table_links, *list);
        assert!(slots.iter().all(|it| it.key.table == *table && state.peek(it.key).is_some()));
        listed += slots.len();
    }
    assert_eq!(listed, state.index.len());
    assert!(state.used() <= state.budget);
}

#[test]
fn lists_and_accounts_agree_after_any_steps() {
    let mut state = CacheState::new(BUDGET);
    for step in 0..5000_u32 {
        let [action, table, offset, len, ..] = hash_key(&step.to_le_bytes()).to_le_bytes();
        let key = key(u64::from(step / 500) + u64::from(table % 4), u64::from(offset % 64));
        let block = block_of(usize::from(len) * 32);
        match action {
            0 => state.remove_table(key.table),
            1..4 => drop(state.evict_within(key, &(10..50), usize::from(len % 16))),
            4..60 => state.insert_written(key, &block, Heat::Cached),
            60..80 => state.insert_written(key, &block, Heat::Hot),
            80..130 => state.insert(key, &block, None),
            _ => drop(state.get(key, None)),
        }
        assert_consistent(&state);
    }
}

#[test]
fn a_miss_evicts_dead_blocks_first_and_then_written_ones_that_nobody_has_used() {
    let (mut state, block) = (CacheState::new(BUDGET), || block_of(4000));
    let count =
        |state: &CacheState, table| state.index.keys().filter(|it| it.table == table).count();
    let [read, written, dead, missed] = [1, 2, 3, 4];
    (0..20).for_each(|offset| state.insert(key(read, offset), &block(), None));
    (0..20).for_each(|offset| state.insert_written(key(written, offset), &block(), Heat::Absent));
    (0..40).for_each(|offset| state.insert_written(key(dead, offset), &block(), Heat::Hot));
    let dead_count = count(&state, dead) as u64;
    assert!(dead_count < 40, "a written block evicts nothing");
    state.remove_table(dead);
    assert!(state.get(key(written, 0), None).is_some());
    (0..dead_count + 19).for_each(|offset| state.insert(key(missed, offset), &block(), None));
    assert_eq!([read, written, dead].map(|table| count(&state, table)), [20, 1, 0]);
    assert!(state.peek(key(written, 0)).is_some());
}
