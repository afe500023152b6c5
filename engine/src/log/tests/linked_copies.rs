//! A log whose files are also those of a copy, as after `cp -al`.

use super::*;
use pinion_runtime::fs;

/// Links all files into `copy`. Returns each new name with its content.
async fn link_all(directory: &Path, copy: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let mut linked = Vec::new();
    for entry in fs::read_dir(directory).await.unwrap() {
        let path = copy.join(&entry.name);
        fs::hard_link(directory.join(&entry.name), &path).await.unwrap();
        linked.push((path.clone(), content(&path)));
    }
    linked
}

/// Starts the log, and appends one entry if there is a payload. Returns the last entry's payload.
async fn start_and_stop(directory: &Path, payload: Option<&[u8]>) -> Bytes {
    let (log, recovered) = Log::open(directory, config()).await.unwrap();
    let mut last = recovered.streams.get(&RegionId(1)).map_or(0, |stream| stream.last_index.0);
    if let Some(payload) = payload {
        last += 1;
        append(&log, last, payload).await;
    }
    let found = read(&log, last).await;
    log.close().await.unwrap();
    found
}

async fn write_until_segments_are_reused(directory: &Path) {
    let stream = RegionId(1);
    let (log, recovered) = Log::open(directory, config()).await.unwrap();
    let mut index = recovered.streams[&stream].last_index;
    while log.reuse().0 < 3 {
        index = index.next();
        append(&log, index.0, &[7; 16_000]).await;
        let compact = Record::Compact { stream, index, term: Term(1) };
        log.append(&[compact], Durability::Sync).await.unwrap();
        log.release(stream, Released { entries_through: index, edits_through: 0 });
    }
    log.close().await.unwrap();
}

#[test]
fn a_log_writes_to_no_file_of_its_linked_copy() {
    for is_last_segment_empty in [false, true] {
        run("linked", async move |directory| {
            let copy = scratch("linked-copy");
            start_and_stop(&directory, Some(b"before")).await;
            if is_last_segment_empty {
                start_and_stop(&directory, None).await;
            }
            let linked = link_all(&directory, &copy).await;
            start_and_stop(&directory, Some(b"after")).await;
            assert_eq!(start_and_stop(&directory, None).await, "after");
            write_until_segments_are_reused(&directory).await;
            for (path, bytes) in linked {
                assert!(content(&path) == bytes, "{} has changed", path.display());
            }
            assert_eq!(start_and_stop(&copy, None).await, "before");
            remove(&copy);
        });
    }
}
