//! A bound on the bytes of calls, and the line of the callers that wait for it.
//!
//! A waiter gets no reservation, because its future may never be polled again. It is only woken,
//! and the room that it does not take is offered to the next ones at the next tick.

use pinion_runtime::Instant;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::task::{Poll, Waker};
use std::time::Duration;

/// A waiter's number. It keeps its place in the line by that.
pub(super) type Ticket = u64;

pub(super) struct Room {
    /// A call enters while fewer bytes are taken, whatever its own size.
    bytes_max: usize,
    bytes: usize,
    /// The bytes of the waiters that were woken since the last tick, and have not entered.
    offered: usize,
    line: BTreeMap<Ticket, (usize, Waker)>,
    next: Ticket,
    /// The value of `next` at ticks since the last answer.
    marks: VecDeque<(Instant, Ticket)>,
    /// The waiters with lower tickets have waited too long.
    refused_below: Ticket,
    /// The deadlines of waiters, and of some that have left.
    deadlines: BTreeSet<(Instant, Ticket)>,
}

impl Room {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self {
            bytes_max,
            bytes: 0,
            offered: 0,
            line: BTreeMap::new(),
            next: 0,
            marks: VecDeque::new(),
            refused_below: 0,
            deadlines: BTreeSet::new(),
        }
    }

    /// Takes `bytes`, or gives the caller a ticket. The result is `false` if it is refused.
    pub(super) fn poll_enter(
        &mut self,
        bytes: usize,
        ticket: &mut Option<Ticket>,
        waker: &Waker,
    ) -> Poll<bool> {
        let is_its_turn: bool = match *ticket {
            None => self.line.is_empty(),
            Some(own) if own < self.refused_below => return Poll::Ready(false),
            Some(own) if self.line.contains_key(&own) => false,
            Some(_) => {
                self.offered = self.offered.saturating_sub(bytes);
                true
            }
        };
        if is_its_turn && self.bytes < self.bytes_max {
            self.bytes += bytes;
            *ticket = None;
            return Poll::Ready(true);
        }
        let own: Ticket = *ticket.get_or_insert_with(|| {
            self.next += 1;
            self.next - 1
        });
        self.line.insert(own, (bytes, waker.clone()));
        Poll::Pending
    }

    /// Takes a waiter out of the line.
    pub(super) fn leave(&mut self, ticket: Ticket) -> Option<Waker> {
        self.line.remove(&ticket).map(|(_, waker)| waker)
    }

    /// Gives bytes back, and adds the waiters that fit to `woken`.
    pub(super) fn release(&mut self, bytes: usize, woken: &mut Vec<Waker>) {
        self.bytes -= bytes;
        while self.bytes + self.offered < self.bytes_max
            && let Some((_, (bytes, waker))) = self.line.pop_first()
        {
            self.offered += bytes;
            woken.push(waker);
        }
    }

    pub(super) fn has_waiters(&self) -> bool {
        !self.line.is_empty()
    }

    /// Offers again what the woken waiters have not taken.
    pub(super) fn tick(&mut self, woken: &mut Vec<Waker>) {
        self.offered = 0;
        self.release(0, woken);
    }

    pub(super) fn wake_at(&mut self, deadline: Instant, ticket: Ticket) {
        // Old ones would pile up if their deadlines are far away.
        if self.deadlines.len() > 2 * self.line.len() {
            self.deadlines.retain(|(_, ticket)| self.line.contains_key(ticket));
        }
        self.deadlines.insert((deadline, ticket));
    }

    /// Adds the waiters whose deadlines have passed to `woken`.
    pub(super) fn wake_late(&mut self, now: Instant, woken: &mut Vec<Waker>) {
        while let Some(&(_, ticket)) = self.deadlines.first().filter(|(at, _)| *at <= now) {
            self.deadlines.pop_first();
            woken.extend(self.line.get(&ticket).map(|(_, waker)| waker.clone()));
        }
    }

    /// Notes that a store has answered a call, so the line moves.
    pub(super) fn note_answer(&mut self) {
        self.marks.clear();
    }

    /// Refuses the waiters that have seen no answer for so long.
    pub(super) fn refuse_after(&mut self, now: Instant, time: Duration, woken: &mut Vec<Waker>) {
        if self.marks.back().is_none_or(|(_, next)| *next < self.next) {
            self.marks.push_back((now, self.next));
        }
        while let Some((_, next)) = self.marks.pop_front_if(|(at, _)| now.since(*at) >= time) {
            self.refuse_below(next, woken);
        }
    }

    /// Refuses all who wait now.
    pub(super) fn refuse_all(&mut self, woken: &mut Vec<Waker>) {
        self.refuse_below(self.next, woken);
    }

    fn refuse_below(&mut self, ticket: Ticket, woken: &mut Vec<Waker>) {
        self.refused_below = ticket;
        while let Some(first) = self.line.first_entry().filter(|first| *first.key() < ticket) {
            woken.push(first.remove().1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn enter(room: &mut Room, ticket: &mut Option<Ticket>) -> Poll<bool> {
        room.poll_enter(10, ticket, Waker::noop())
    }

    fn full_room() -> (Room, [Option<Ticket>; 2]) {
        let mut room = Room::new(10);
        let mut tickets = [None; 2];
        assert_eq!(enter(&mut room, &mut None), Poll::Ready(true));
        assert!(tickets.iter_mut().all(|ticket| enter(&mut room, ticket).is_pending()));
        (room, tickets)
    }

    #[test]
    fn a_waiter_that_is_not_polled_loses_its_turn_but_not_its_place() {
        let (mut room, [mut first, mut second]) = full_room();
        room.release(10, &mut Vec::new());
        let mut third = None;
        assert!(enter(&mut room, &mut third).is_pending());
        assert!(enter(&mut room, &mut second).is_pending());
        room.tick(&mut Vec::new());
        assert_eq!(enter(&mut room, &mut second), Poll::Ready(true));
        assert!(enter(&mut room, &mut first).is_pending());
        room.release(10, &mut Vec::new());
        assert!(enter(&mut room, &mut third).is_pending());
        assert_eq!(enter(&mut room, &mut first), Poll::Ready(true));
    }

    #[test]
    fn a_waiter_is_refused_only_after_a_whole_time_without_an_answer() {
        let (mut room, [mut first, _]) = full_room();
        let refuse_at = |room: &mut Room, seconds: u32| {
            room.refuse_after(Instant::default() + seconds * SECOND, 2 * SECOND, &mut Vec::new());
        };
        refuse_at(&mut room, 0);
        room.note_answer();
        refuse_at(&mut room, 2);
        assert!(enter(&mut room, &mut first).is_pending());
        let mut late = None;
        assert!(enter(&mut room, &mut late).is_pending());
        refuse_at(&mut room, 3);
        refuse_at(&mut room, 4);
        assert_eq!(enter(&mut room, &mut first), Poll::Ready(false));
        assert!(enter(&mut room, &mut late).is_pending());
    }
}
