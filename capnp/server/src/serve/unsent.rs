//! The permits that forwarded answers keep until the socket has taken them.

use pinion_runtime::Instant;
use std::any::Any;
use std::collections::VecDeque;
use std::time::Duration;

/// The permit of one answer. Dropping it returns the bytes to their budget.
#[derive(Debug)]
pub(super) struct KeptPermit {
    pub(super) bytes: usize,
    pub(super) _permit: Box<dyn Any>,
}

/// The answers in a connection's send buffer that keep permits.
#[derive(Default)]
pub(super) struct Unsent {
    /// Each answer's end, as an offset in all that the connection sends, and when it came.
    answers: VecDeque<(u64, Instant, KeptPermit)>,
    sent: u64,
    bytes: usize,
}

impl Unsent {
    /// Keeps `permit` until `ahead` more bytes are sent.
    pub(super) fn keep(&mut self, permit: KeptPermit, ahead: usize, now: Instant) {
        self.bytes += permit.bytes;
        self.answers.push_back((self.sent + ahead as u64, now, permit));
    }

    /// Counts bytes that the socket has taken. Returns whether that has released a permit.
    #[inline]
    pub(super) fn advance(&mut self, bytes: usize) -> bool {
        self.sent += bytes as u64;
        let before = self.bytes;
        while let Some((.., permit)) = self.answers.pop_front_if(|(end, ..)| *end <= self.sent) {
            self.bytes -= permit.bytes;
        }
        self.bytes < before
    }

    /// Releases the permits that were kept for `time_max`. The connection is then charged for those
    /// answers, so a peer that reads very slowly holds up no other.
    pub(super) fn expire(&mut self, now: Instant, time_max: Duration) {
        while let Some((.., permit)) =
            self.answers.pop_front_if(|(_, at, _)| now.since(*at) >= time_max)
        {
            self.bytes -= permit.bytes;
        }
    }

    /// Bytes of the permits that are kept.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::rc::Rc;

    #[test]
    fn a_permit_is_kept_until_the_last_byte_of_its_answer_is_sent() {
        let permit = Rc::new(());
        let mut unsent = Unsent::default();
        unsent.advance(7);
        for ahead in [100, 150] {
            unsent.keep(
                KeptPermit { bytes: 50, _permit: Box::new(permit.clone()) },
                ahead,
                Instant::default(),
            );
        }
        assert!(!unsent.advance(99));
        assert!(unsent.advance(1));
        assert_eq!((unsent.bytes(), Rc::strong_count(&permit)), (50, 2));
        assert!(unsent.advance(60));
        assert_eq!((unsent.bytes(), Rc::strong_count(&permit)), (0, 1));
    }

    #[test]
    fn a_peer_that_reads_very_slowly_keeps_no_permit_for_ever() {
        let second = Duration::from_secs(1);
        let begun = Instant::default();
        let mut unsent = Unsent::default();
        for (ahead, at) in [(100, begun), (200, begun + second)] {
            unsent.keep(KeptPermit { bytes: 100, _permit: Box::new(()) }, ahead, at);
        }
        unsent.advance(1);
        unsent.expire(begun + 30 * second, 30 * second);
        assert_eq!(unsent.bytes(), 100);
    }
}
