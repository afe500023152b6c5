//! Keeps the calls of one key in the order of a trace. A write waits for all earlier calls of its
//! key. A read waits only for earlier writes, so that a hot key does not limit the rate.

use pinion_runtime::mailbox::oneshot;
use pinion_types::map::HashMap;
use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;

/// The queue of each key that has calls in flight, by the key's hash.
#[derive(Default)]
pub(super) struct KeyOrder(RefCell<HashMap<u64, Queue>>);

#[derive(Default)]
struct Queue {
    entered: u64,
    ended: u64,
    /// The calls up to and including the last write.
    until_write: u64,
    /// Each call with the number of calls that must end before it.
    waiting: VecDeque<(u64, oneshot::Sender<()>)>,
}

/// A call's position in its queue. Dropping it ends the call.
pub(super) struct Ticket {
    order: Rc<KeyOrder>,
    hash: u64,
    ready: Option<oneshot::Receiver<()>>,
}

impl KeyOrder {
    pub(super) fn enter(self: &Rc<Self>, hash: u64, is_write: bool) -> Ticket {
        let mut queues = self.0.borrow_mut();
        let queue = queues.entry(hash).or_default();
        let after = if is_write { queue.entered } else { queue.until_write };
        queue.entered += 1;
        if is_write {
            queue.until_write = queue.entered;
        }
        let ready = (queue.ended < after).then(|| {
            let (sender, ready) = oneshot::channel();
            queue.waiting.push_back((after, sender));
            ready
        });
        Ticket { order: self.clone(), hash, ready }
    }
}

impl Ticket {
    /// Waits until the call may be sent. Returns whether another call was in its way.
    pub(super) async fn wait(&mut self) -> bool {
        let Some(ready) = &mut self.ready else { return false };
        ready.await.is_ok()
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        let mut queues = self.order.0.borrow_mut();
        let Some(queue) = queues.get_mut(&self.hash) else { return };
        queue.ended += 1;
        while let Some((_, call)) = queue.waiting.pop_front_if(|(after, _)| *after <= queue.ended) {
            let _ = call.send(());
        }
        if queue.ended == queue.entered {
            queues.remove(&self.hash);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;

    #[test]
    fn reads_of_a_key_go_together_and_writes_go_alone() {
        let order = Rc::<KeyOrder>::default();
        let mut tickets: Vec<_> = "rrwwrrrw".chars().map(|it| order.enter(1, it == 'w')).collect();
        assert_eq!(order.enter(2, true).wait().now_or_never(), Some(false));
        for together in [2, 1, 1, 3, 1] {
            let ready: Vec<_> =
                tickets.extract_if(.., |ticket| ticket.wait().now_or_never().is_some()).collect();
            assert_eq!(ready.len(), together);
        }
        assert!(order.0.borrow().is_empty());
    }
}
