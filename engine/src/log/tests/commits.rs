//! Commit indexes that get no record of their own.

use super::*;

#[test]
fn a_noted_commit_index_is_written_with_the_next_record_or_at_the_close() {
    run("noted-commit", async |directory| {
        let (log, _) = Log::open(&directory, config()).await.unwrap();
        let stream = RegionId(1);
        for index in 1..=5 {
            append(&log, index, b"payload").await;
        }
        let state = Record::HardState { stream, term: Term(3), vote: 7, commit: LogIndex(1) };
        log.append(&[state], Durability::Sync).await.unwrap();
        let records = log.last_sequence(stream);
        log.note_commit(stream, LogIndex(2));
        log.note_commit(stream, LogIndex(3));
        assert_eq!(log.last_sequence(stream), records);
        assert_eq!(log.hard_state(stream), (Term(3), 7, LogIndex(3)));
        log.append(&[Record::Edit { stream, payload: b"flush" }], Durability::Sync).await.unwrap();
        assert_eq!(log.last_sequence(stream), records + 2);

        log.note_commit(stream, LogIndex(5));
        log.close().await.unwrap();
        let (_, recovered) = Log::open(&directory, config()).await.unwrap();
        assert_eq!(recovered.streams[&stream].hard_state, (Term(3), 7, LogIndex(5)));
    });
}

#[test]
fn an_entry_that_waits_for_its_commit_index_keeps_no_others_in_memory() {
    run("uncommitted-cached", async |directory| {
        let config = LogConfig { cache_bytes: 4000, ..config() };
        let (log, _) = Log::open(&directory, config).await.unwrap();
        let (stream, index, payload) = (RegionId(2), LogIndex(1), &Bytes::from_static(b"cold"));
        let cold = Record::Entry { stream, index, term: Term(1), kind: 0, payload };
        log.append(&[cold], Durability::Sync).await.unwrap();
        for index in 1..=10 {
            append(&log, index, &[7; 1000]).await;
            log.applied(RegionId(1), LogIndex(index));
        }
        assert!(log.cached_bytes() <= 4000, "{} bytes", log.cached_bytes());
        assert!(log.entries_cached(stream, index, index.next(), usize::MAX).is_some());
    });
}

#[test]
fn a_stream_that_applies_nothing_keeps_no_others_in_memory_and_is_overdue() {
    run("unapplied-cached", async |directory| {
        let config = LogConfig { cache_bytes: 4000, ..config() };
        let (log, _) = Log::open(&directory, config).await.unwrap();
        let (stream, index, payload) = (RegionId(2), LogIndex(1), &Bytes::from_static(b"held"));
        let held = Record::Entry { stream, index, term: Term(1), kind: 0, payload };
        log.append(&[held], Durability::Sync).await.unwrap();
        log.applied(stream, LogIndex(0));
        log.note_commit(stream, index);
        for index in 1..=10 {
            append(&log, index, &[7; 1000]).await;
            log.applied(RegionId(1), LogIndex(index));
            assert!(log.cached_bytes() <= 4000, "{} bytes", log.cached_bytes());
        }
        assert!(log.is_overdue(stream) && !log.is_overdue(RegionId(1)));
        log.applied(stream, index);
        assert!(!log.is_overdue(stream));
    });
}
