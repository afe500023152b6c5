//! Sending the files of a snapshot, with several chunks in flight. `snapshot_pace` decides how
//! many, how large they are, and when they leave.

use super::snapshot_pace::{NEAR, Pace, SMALL_CHUNK_BYTES};
use crate::region_changes::RegionChanges;
use crate::region_changes::transfers::{SnapshotTransfers, WINDOW_BYTES_MAX};
use futures_util::future::LocalBoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use pinion_capnp::ClientError;
use pinion_capnp_server::LinkSender;
use pinion_capnp_server::link::{AskFeatures, SnapshotChunk, SnapshotKey};
use pinion_engine::{RegionSnapshot, SnapshotFile};
use pinion_runtime::{Instant, now, sleep};
use pinion_types::Refusal;
use std::future::poll_fn;
use std::pin::pin;
use std::task::{Context, Poll};
use std::time::Duration;

/// Round trips that are measured at most. A single one may have met a busy core.
const PROBES_MAX: usize = 3;

/// Sends the rest of each file, of which the receiver has `there` bytes. Returns when all chunks
/// are acknowledged.
pub(super) async fn send_files(
    changes: &RegionChanges,
    link: &LinkSender,
    key: SnapshotKey,
    files: &RegionSnapshot,
    there: &[(u64, u64)],
) -> Result<(), ClientError> {
    let received = |file: &SnapshotFile| {
        there.iter().find(|(number, _)| *number == file.number).map_or(0, |(_, bytes)| *bytes)
    };
    let rest: u64 = files.files.iter().map(|file| file.bytes.saturating_sub(received(file))).sum();
    let round_trip =
        if rest > SMALL_CHUNK_BYTES as u64 { probe(link).await? } else { Duration::ZERO };
    // A reload may change both rates between two chunks.
    let rate = || changes.core.live().snapshot_bytes_per_second();
    let store_rate = || changes.snapshots.limits.borrow().snapshot_rate.clone();
    let pace = Pace::new(rate(), store_rate().bytes_per_second(), round_trip);
    let mut window = ChunkWindow {
        transfers: &changes.snapshots,
        pace,
        chunks: FuturesUnordered::new(),
        bytes: 0,
    };
    let mut admitted = changes.core.admission().admitted();
    // Until the first chunk has left, it is not known whether the core serves callers.
    let mut bytes = SMALL_CHUNK_BYTES;
    for file in &files.files {
        let mut offset = received(file);
        while offset < file.bytes {
            let read = window.during(files.read(file.number, offset, bytes)).await?;
            let data = read.map_err(|error| {
                Refusal::Internal(format!("a snapshot's file can't be read: {error}"))
            })?;
            let (len, crc32) = (data.len(), crc32fast::hash(&data));
            window.until(|window| window.has_space(len)).await?;
            window.pause(window.pace.due().since(now())).await?;
            window.pause(store_rate().reserve(len, now())).await?;
            window.pace.set_rates(rate(), store_rate().bytes_per_second());
            if std::mem::replace(&mut admitted, changes.core.admission().admitted()) != admitted {
                window.pace.note_callers(now());
            }
            window.send(link, SnapshotChunk { key, file: file.number, offset, crc32, data });
            offset += len as u64;
            bytes = window.pace.chunk_bytes(now());
        }
    }
    window.until(|window| window.chunks.is_empty()).await
}

/// Measures the round trip to the receiver, with a call that it answers at once.
async fn probe(link: &LinkSender) -> Result<Duration, ClientError> {
    let mut round_trip = Duration::MAX;
    for _ in 0..PROBES_MAX {
        let begun = now();
        link.ask(&AskFeatures).await?;
        round_trip = round_trip.min(begun.elapsed());
        if round_trip < NEAR {
            break;
        }
    }
    Ok(round_trip)
}

/// A chunk in flight. It yields its size, and when it was sent.
type ChunkInFlight<'a> = LocalBoxFuture<'a, Result<(usize, Instant), ClientError>>;

/// The chunks in flight. Every wait takes their answers, and fails if one of them is refused.
struct ChunkWindow<'a> {
    transfers: &'a SnapshotTransfers,
    pace: Pace,
    chunks: FuturesUnordered<ChunkInFlight<'a>>,
    bytes: usize,
}

impl<'a> ChunkWindow<'a> {
    fn has_space(&self, bytes: usize) -> bool {
        let part = self.transfers.limits.borrow().snapshots_bytes_max / self.transfers.sending();
        let fits = self.bytes + bytes <= part.min(WINDOW_BYTES_MAX);
        self.chunks.is_empty() || (fits && self.chunks.len() < self.pace.chunks_max(now()))
    }

    fn send(&mut self, link: &'a LinkSender, chunk: SnapshotChunk) {
        let (bytes, sent) = (chunk.data.len(), now());
        self.hold(self.bytes + bytes);
        self.pace.note_sent(bytes, sent);
        self.chunks.push(Box::pin(async move { link.ask(&chunk).await.map(|()| (bytes, sent)) }));
    }

    async fn until(&mut self, is_so: impl Fn(&Self) -> bool) -> Result<(), ClientError> {
        poll_fn(|context| {
            self.take_answers(context)?;
            if is_so(self) { Poll::Ready(Ok(())) } else { Poll::Pending }
        })
        .await
    }

    async fn during<T>(&mut self, work: impl Future<Output = T>) -> Result<T, ClientError> {
        let mut work = pin!(work);
        poll_fn(|context| {
            self.take_answers(context)?;
            work.as_mut().poll(context).map(Ok)
        })
        .await
    }

    async fn pause(&mut self, time: Duration) -> Result<(), ClientError> {
        if time.is_zero() { Ok(()) } else { self.during(sleep(time)).await }
    }

    fn take_answers(&mut self, context: &mut Context<'_>) -> Result<(), ClientError> {
        while let Poll::Ready(Some(answer)) = self.chunks.poll_next_unpin(context) {
            let (bytes, sent) = answer?;
            self.hold(self.bytes - bytes);
            self.pace.note_answer(sent, now(), self.transfers.sending());
        }
        Ok(())
    }

    fn hold(&mut self, bytes: usize) {
        self.transfers.in_flight_bytes.update(|sum| sum - self.bytes + bytes);
        self.bytes = bytes;
    }
}

impl Drop for ChunkWindow<'_> {
    fn drop(&mut self) {
        self.hold(0);
    }
}
