//! Messages between the cores of a store. One core sends a function, and the other core runs it on
//! one of its own parts, as with the sharded services of Seastar. The type of the function's
//! parameter names that [`Receiver`]. Nothing is shared, and nobody waits for a lock.
//!
//! - [`Core::tell`] sends a notice: `core.tell(to, |driver: &Driver| ...)`.
//! - [`Core::call`] waits for an answer: `core.call(to, async |driver: Driver| ...)`.
//!
//! The notices from one core to another arrive in order. A core that has just started runs calls
//! only when it has opened its regions; before that it would report each of them as missing.

use crate::core::Core;
use crate::options::Retention;
use crate::records::formats::FormatSet;
use crate::records::log_positions::Doubts;
use crate::records::structures::Tombstone;
use bytes::Bytes;
use pinion_capnp_server::Activity;
use pinion_engine::RegionSurvey;
use pinion_engine::volume::Volume;
use pinion_runtime::cold::join_all;
use pinion_runtime::mailbox::{self, SendError, oneshot};
use pinion_runtime::now;
use pinion_security::Gate;
use pinion_types::small_map::SmallMap;
use pinion_types::{CoreId, Refusal, RegionId};
use std::any::Any;
use std::cell::RefCell;
use std::collections::VecDeque;
use std::path::PathBuf;
use std::pin::pin;
use std::rc::Weak;
use std::time::Duration;

/// Messages that wait for one core at most, from all others together.
const MESSAGES_MAX: usize = 4096;
/// Of these, the messages from one core that have space whatever the number of cores.
const MESSAGES_OF_CORE_MIN: usize = 16;
/// How long a sender waits between two checks whether a full mailbox has space.
const SPACE_WAIT: Duration = Duration::from_micros(100);
/// The most checks whether the other core's mailbox has space. After that the caller is told that
/// the core is busy.
const SPACE_TRIES_MAX: usize = 200;
/// When a caller that found a core busy should come back.
const RETRY_AFTER: Duration = Duration::from_millis(20);

/// How long [`Core::ask_cores`] waits for each answer.
pub(crate) const ANSWER_MAX: Duration = Duration::from_secs(1);

/// A function that another core runs. A box keeps the mailboxes small: an empty queue holds memory
/// for every message that it could hold.
type Task = Box<dyn FnOnce(&Core) + Send>;

/// A part of a core to which messages can be addressed.
pub(crate) trait Receiver: Clone + 'static {
    /// Finds this part among the receivers that its core was made with.
    fn among(receivers: &dyn Any) -> &Self;
}

/// A message between two cores.
pub(crate) enum Message {
    /// To be run at once.
    Now(Task),
    /// To be run when the core has taken in the regions that its start has found.
    Recovered(Task),
    /// Part of the start.
    Start(Box<StartMessage>),
}

/// What the cores tell each other before they serve.
#[derive(Clone)]
pub(crate) enum StartMessage {
    /// What a core has read in its logs.
    Opened(OpenedLog),
    /// To core 0: a core's regions can be opened.
    Surveyed(Vec<RegionSurvey>),
    /// From core 0: the store starts, and the logs may be changed.
    Agreed,
    /// To core 0: a core's log exists, and all that was read in it is durable.
    Begun,
    /// The store's identity, from core 0, and the peers that may have forgotten what they promised.
    Identity(Bytes, Doubts),
}

/// What a core has read in its logs.
#[derive(Clone, Debug, Default)]
pub(crate) struct OpenedLog {
    /// The core.
    pub(crate) core: CoreId,
    /// How far the core's log is durable, and those of cores that no longer exist.
    pub(crate) positions: Vec<(CoreId, u64)>,
    /// Regions, their generations, and whose log has them.
    pub(crate) streams: Vec<(RegionId, u64, CoreId)>,
    /// Peers that do not come back.
    pub(crate) tombstones: Vec<Tombstone>,
    /// The formats that its log has recorded.
    pub(crate) formats: FormatSet,
    /// A file of these logs with a gap that no start has got past yet.
    pub(crate) gap: Option<PathBuf>,
    /// From core 0: the regions that have a directory.
    pub(crate) directories: Vec<RegionId>,
}

/// The ends of the mailboxes between a store's cores, one for the start of each core.
pub struct CorePort {
    pub(crate) sender: mailbox::Sender<Message>,
    pub(crate) receiver: mailbox::Receiver<Message>,
    pub(crate) activity: Activity,
    pub(crate) volume: Volume,
    pub(crate) gate: Option<Gate>,
    pub(crate) retention: Option<Retention>,
    pub(crate) waits: bool,
    pub(crate) has_quorum_reads: bool,
    pub(crate) has_zstd: bool,
}

impl CorePort {
    /// Lets the core check its callers, and connect with the gate's credentials. All cores of a
    /// store get the same gate. Without one, everybody may do anything.
    #[must_use]
    pub fn with_gate(self, gate: Gate) -> Self {
        Self { gate: Some(gate), ..self }
    }

    /// Lets the core's log have an archive, and keep entries for stores that are behind.
    #[must_use]
    pub fn with_retention(self, retention: Option<Retention>) -> Self {
        Self { retention, ..self }
    }

    /// Says whether the core may compress with zstd, as it does by default. Otherwise it uses LZ4.
    #[must_use]
    pub fn with_zstd(self, has_zstd: bool) -> Self {
        Self { has_zstd, ..self }
    }

    /// Lets a new store wait for its cluster however long that takes. Otherwise its start fails
    /// after a few tries.
    #[must_use]
    pub fn waiting_for_cluster(self, waits: bool) -> Self {
        Self { waits, ..self }
    }

    /// Whether the core's leaders ask a quorum for reads and timestamps, as they do by default.
    /// Otherwise they trust their leases.
    #[must_use]
    pub fn with_quorum_reads(self, has_quorum_reads: bool) -> Self {
        Self { has_quorum_reads, ..self }
    }
}

/// The ports of a store with so many cores.
pub fn ports(cores: usize) -> Vec<CorePort> {
    let mesh = mailbox::mesh(cores, messages_of_core_max(cores)).into_iter();
    let activity = Activity::default();
    let volume = Volume::default();
    mesh.map(|(sender, receiver)| CorePort {
        sender,
        receiver,
        activity: activity.clone(),
        volume: volume.clone(),
        gate: None,
        retention: None,
        waits: false,
        has_quorum_reads: true,
        has_zstd: true,
    })
    .collect()
}

/// Bytes that the mailboxes between so many cores take, empty or not. What a waiting message refers
/// to is counted where its call was admitted.
pub fn mailbox_bytes(cores: usize) -> usize {
    mailbox::mesh_bytes::<Message>(cores, messages_of_core_max(cores))
}

/// The bound is shared out, so that memory grows with the number of cores and not with its square.
fn messages_of_core_max(cores: usize) -> usize {
    (MESSAGES_MAX / cores.max(1)).max(MESSAGES_OF_CORE_MIN)
}

/// Why another core gave no answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NoAnswer {
    /// Its mailbox is full. Nothing was done.
    Busy,
    /// The core had stopped before. Nothing was done.
    Stopped,
    /// The core stopped before it answered. The call may have been done.
    Lost,
}

impl NoAnswer {
    /// What the caller of a read is told.
    pub(crate) fn for_read(self) -> Refusal {
        match self {
            Self::Busy => Refusal::ServerBusy { retry_after: RETRY_AFTER },
            Self::Stopped | Self::Lost => Refusal::ShuttingDown,
        }
    }

    /// What the caller of a write is told.
    pub(crate) fn for_write(self) -> Refusal {
        match self {
            Self::Lost => Refusal::Undetermined,
            Self::Busy | Self::Stopped => self.for_read(),
        }
    }
}

/// A core's sending end, and the messages that wait at this core.
pub(super) struct Mailbox {
    sender: mailbox::Sender<Message>,
    /// The core's parts. They own the core, so this reference is weak.
    receivers: Weak<dyn Any>,
    /// Messages for cores whose mailboxes were full, in order.
    unsent: RefCell<SmallMap<CoreId, VecDeque<Message>>>,
    /// Calls of other cores that wait until this core has opened its regions; `None` once it has.
    set_aside: RefCell<Option<Vec<Task>>>,
}

impl Mailbox {
    pub(super) fn new(sender: mailbox::Sender<Message>, receivers: Weak<dyn Any>) -> Self {
        let set_aside = RefCell::new(Some(Vec::new()));
        Self { sender, receivers, unsent: RefCell::default(), set_aside }
    }
}

impl Core {
    /// The number of the store's cores.
    pub(crate) fn cores(&self) -> usize {
        self.mailbox.sender.cores()
    }

    /// A sending end for a core that no longer exists, while its regions move to the others.
    pub(crate) fn mailbox_sender(&self) -> mailbox::Sender<Message> {
        self.mailbox.sender.clone()
    }

    /// Whether this core is still opening its regions.
    pub(crate) fn is_starting(&self) -> bool {
        self.mailbox.set_aside.borrow().is_some()
    }

    /// A part of this core. Returns `None` if the core has stopped and its parts were dropped.
    fn receiver<R: Receiver>(&self) -> Option<R> {
        self.mailbox.receivers.upgrade().map(|receivers| R::among(&*receivers).clone())
    }

    /// Runs a function on another core, now or as soon as its mailbox has space. One that has
    /// stopped does not run it.
    pub(crate) fn tell<R: Receiver>(&self, core: CoreId, what: impl FnOnce(&R) + Send + 'static) {
        let _ = self.send(core, Message::Now(notice(what)));
    }

    /// Runs a function on every other core of the store.
    pub(crate) fn tell_others<R: Receiver>(&self, what: impl FnOnce(&R) + Clone + Send + 'static) {
        for core in self.other_cores() {
            self.tell(core, what.clone());
        }
    }

    /// Runs a function on this core at once, and then on the others.
    pub(crate) fn tell_all<R: Receiver>(&self, what: impl Fn(&R) + Clone + Send + 'static) {
        self.receiver().inspect(&what);
        self.tell_others(what);
    }

    /// Sends a message, now or when the other core's mailbox has space. Returns `false` if that
    /// core has stopped.
    fn send(&self, core: CoreId, message: Message) -> bool {
        if let Some(unsent) = self.mailbox.unsent.borrow_mut().get_mut(&core) {
            unsent.push_back(message);
            return true;
        }
        match self.mailbox.sender.try_send(core, message) {
            Ok(()) => true,
            Err(SendError::Closed(_)) => false,
            Err(SendError::Full(message)) => {
                self.mailbox.unsent.borrow_mut().insert(core, VecDeque::from([message]));
                pinion_runtime::spawn(self.clone().send_unsent(core));
                true
            }
        }
    }

    /// Sends what waits for space in another core's mailbox, in order.
    async fn send_unsent(self, core: CoreId) {
        loop {
            pinion_runtime::sleep(SPACE_WAIT).await;
            let mut all = self.mailbox.unsent.borrow_mut();
            let Some(unsent) = all.get_mut(&core) else { return };
            while let Some(message) = unsent.pop_front() {
                match self.mailbox.sender.try_send(core, message) {
                    Ok(()) => {}
                    Err(SendError::Closed(_)) => unsent.clear(),
                    Err(SendError::Full(message)) => {
                        unsent.push_front(message);
                        break;
                    }
                }
            }
            if unsent.is_empty() {
                all.remove(&core);
                return;
            }
        }
    }

    /// Runs a function on another core if its mailbox has space: for what may be lost.
    pub(crate) fn try_tell<R: Receiver>(
        &self,
        core: CoreId,
        what: impl FnOnce(&R) + Send + 'static,
    ) {
        drop(self.mailbox.sender.try_send(core, Message::Recovered(notice(what))));
    }

    /// Does a call on a core of this store, which may be this one, and returns its answer. The call
    /// is done to its end even if nobody waits for the answer any more.
    pub(crate) async fn call<R: Receiver, A: Send + 'static>(
        &self,
        core: CoreId,
        call: impl AsyncFnOnce(R) -> A + Send + 'static,
    ) -> Result<A, NoAnswer> {
        let (task, answer) = answered(async move |there: Self, receiver| {
            let calling = pin!(call(receiver));
            let (answer, mut waits) = there.metrics.watch(now(), calling).await;
            waits.end(now());
            (answer, waits)
        });
        let answer = async {
            let (answer, waits) = answer.await.map_err(|_| NoAnswer::Lost)?;
            self.metrics.waited_elsewhere(&waits);
            Ok(answer)
        };
        if core == self.id {
            task(self);
            return answer.await;
        }
        self.regions.roster().work().count_passed_on();
        let mut message = Message::Recovered(task);
        for _ in 0..SPACE_TRIES_MAX {
            message = match self.mailbox.sender.try_send(core, message) {
                Ok(()) => return answer.await,
                Err(SendError::Closed(_)) => return Err(NoAnswer::Stopped),
                Err(SendError::Full(message)) => message,
            };
            pinion_runtime::sleep(SPACE_WAIT).await;
        }
        Err(NoAnswer::Busy)
    }

    /// Does a call on another core that may still be taking in its regions. It waits for space for
    /// as long as that takes.
    pub(crate) async fn call_at_once<R: Receiver, A: Send + 'static>(
        &self,
        core: CoreId,
        call: impl AsyncFnOnce(R) -> A + Send + 'static,
    ) -> Result<A, NoAnswer> {
        let (task, answer) = answered(|_, receiver| call(receiver));
        match self.send(core, Message::Now(task)) {
            true => answer.await.map_err(|_| NoAnswer::Lost),
            false => Err(NoAnswer::Stopped),
        }
    }

    /// Runs what other cores send, until this one stops.
    pub(crate) async fn receive(self, mut receiver: mailbox::Receiver<Message>) {
        loop {
            let message = receiver.recv().await;
            self.take(message);
        }
    }

    /// Receives a message of another core, and runs the function in it.
    pub(crate) fn take(&self, message: Message) {
        match message {
            Message::Now(task) => task(self),
            Message::Recovered(task) => {
                if let Some(waiting) = &mut *self.mailbox.set_aside.borrow_mut() {
                    return waiting.push(task);
                }
                task(self);
            }
            Message::Start(_) => log::warn!("a message of the start came after the start"),
        }
    }

    /// Runs the calls that have waited for this core's regions. Later ones run at once.
    pub(crate) fn run_set_aside(&self) {
        for task in self.mailbox.set_aside.take().into_iter().flatten() {
            task(self);
        }
    }

    /// Does a call on the core that has a region.
    pub(crate) async fn on_core_of<R: Receiver, T: Send + 'static>(
        &self,
        region: RegionId,
        step: impl AsyncFnOnce(R) -> Result<T, Refusal> + Send + 'static,
    ) -> Result<T, Refusal> {
        self.call(self.core_of(region), step).await.map_err(NoAnswer::for_read)?
    }

    /// The answers of all cores, in their order; `None` for a core that takes too long.
    pub(crate) async fn ask_cores<R: Receiver, T: Send + 'static>(
        &self,
        ask: fn(&R) -> T,
    ) -> Vec<Option<T>> {
        let answer = async |core| {
            let asked = self.call(core, async move |receiver| ask(&receiver));
            self.timer.until(now() + ANSWER_MAX, asked).await?.ok()
        };
        join_all(self.all_cores().map(answer)).await
    }
}

/// A notice as a task for another core.
fn notice<R: Receiver>(what: impl FnOnce(&R) + Send + 'static) -> Task {
    Box::new(move |core| {
        if let Some(receiver) = core.receiver() {
            what(&receiver);
        }
    })
}

/// A call as a task for another core, and the channel for its answer.
fn answered<R: Receiver, A: Send + 'static>(
    call: impl AsyncFnOnce(Core, R) -> A + Send + 'static,
) -> (Task, oneshot::Receiver<A>) {
    let (sender, answer) = oneshot::channel();
    let task = move |core: &Core| {
        let Some(receiver) = core.receiver() else { return };
        let core = core.clone();
        pinion_runtime::spawn(async move {
            // The caller may be gone; nobody else wants the answer.
            let _ = sender.send(call(core, receiver).await);
        });
    };
    (Box::new(task), answer)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mailboxes_grow_with_the_cores_and_not_with_their_square() {
        let per_core = |cores| mailbox_bytes(cores) / cores;
        assert!(per_core(1) < 256 << 10, "{} bytes", per_core(1));
        assert!(per_core(64) < 2 * per_core(2), "{} and {}", per_core(64), per_core(2));
    }

    #[test]
    fn a_write_without_an_answer_may_be_done_and_a_read_is_not() {
        assert_eq!(NoAnswer::Lost.for_write(), Refusal::Undetermined);
        assert_eq!(NoAnswer::Lost.for_read(), Refusal::ShuttingDown);
        assert_eq!(NoAnswer::Stopped.for_write(), Refusal::ShuttingDown);
        assert!(matches!(NoAnswer::Busy.for_write(), Refusal::ServerBusy { .. }));
    }
}
