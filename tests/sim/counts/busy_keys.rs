//! Additions to one counter, whose cost must not grow with the number of callers.

use super::bed::TestBed;
use crate::support::client::number;
use pinion_client::{Changes, Operation, Zone};

const ADDITIONS: u64 = 1000;

#[test]
fn an_addition_reads_about_one_past_version_with_any_number_of_callers() {
    TestBed::run(1, Zone::Transactional, 1, async |bed| {
        for callers in [32, 500] {
            let key = format!("counter-{callers}").into_bytes();
            let add = async |at: usize, _: u64| {
                let changes = Changes::default().compute(&key, Operation::add(1));
                bed.ours[at].atomic_write(changes).await.unwrap();
            };
            let before = bed.past_versions_searched();
            bed.load(ADDITIONS, callers, add).await;
            let read = bed.past_versions_searched() - before;
            println!("{callers} callers: {read} past versions for {ADDITIONS} additions");
            assert!(read <= 3 * ADDITIONS, "{callers} callers have read {read} past versions");
            assert_eq!(number(&bed.ours[0], &key).await, ADDITIONS.cast_signed());
        }
    });
}
