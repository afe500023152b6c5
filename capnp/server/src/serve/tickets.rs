//! Tickets for the slow parts of batches.
//!
//! A call has one answer, but its parts end at different times. So a slow part goes on in a task of
//! its own, and the answer has a ticket with which the caller asks for the part's result.

use pinion_capnp::{Refusal, Ticket};
use pinion_runtime::{Instant, JoinHandle, now, spawn};
use std::any::Any;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

/// Unused tickets of a connection at most.
const TICKETS_MAX: usize = 16_384;
/// How long a ticket is valid at least.
const VALID_FOR: Duration = Duration::from_mins(1);
/// Bytes that the connection is charged for a ticket and its result.
const TICKET_BYTES: usize = 512;

/// The unused tickets of a connection.
#[derive(Debug, Default)]
pub struct Tickets {
    unused: RefCell<BTreeMap<Ticket, Issued>>,
    count: Cell<u64>,
}

#[derive(Debug)]
struct Issued {
    at: Instant,
    task: Box<dyn Any>,
}

impl Tickets {
    /// Forgets expired tickets, and returns whether `count` more may be issued.
    pub fn can_issue(&self, count: usize) -> bool {
        let mut unused = self.unused.borrow_mut();
        while unused.first_key_value().is_some_and(|(_, first)| first.at.elapsed() > VALID_FOR) {
            unused.pop_first();
        }
        unused.len() + count <= TICKETS_MAX
    }

    /// Runs `part` to its end in a task, and returns the ticket for its result. Call
    /// [`can_issue`](Self::can_issue) first.
    pub fn issue<T: 'static>(&self, part: impl Future<Output = T> + 'static) -> Ticket {
        self.count.update(|count| count + 1);
        let ticket = Ticket(self.count.get());
        self.unused.borrow_mut().insert(ticket, Issued { at: now(), task: Box::new(spawn(part)) });
        ticket
    }

    /// Waits for the result of a ticket.
    ///
    /// # Errors
    /// `Undetermined` if the ticket is unknown, used, expired, or for another type of result.
    pub async fn redeem<T: 'static>(&self, ticket: Ticket) -> Result<T, Refusal> {
        let issued = self.unused.borrow_mut().remove(&ticket);
        let task = issued.and_then(|issued| issued.task.downcast::<JoinHandle<T>>().ok());
        Ok(task.ok_or(Refusal::Undetermined)?.await)
    }

    pub(super) fn held_bytes(&self) -> usize {
        self.unused.borrow().len() * TICKET_BYTES
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pinion_runtime::{sim, sleep};

    #[test]
    fn a_ticket_is_valid_once_for_its_own_type_until_it_expires() {
        sim::run(sim::Config::new(1), |simulation| {
            simulation.block_on(async {
                let tickets = Tickets::default();
                let [a, b, c] = [1_u8, 2, 3].map(|result| tickets.issue(async move { result }));
                assert_eq!(tickets.redeem(b).await, Ok(2_u8));
                assert_eq!(tickets.redeem::<u8>(b).await, Err(Refusal::Undetermined));
                assert_eq!(tickets.redeem::<()>(a).await, Err(Refusal::Undetermined));
                assert!(!tickets.can_issue(TICKETS_MAX));
                sleep(2 * VALID_FOR).await;
                assert!(tickets.can_issue(TICKETS_MAX));
                assert_eq!(tickets.redeem::<u8>(c).await, Err(Refusal::Undetermined));
            });
        });
    }
}
