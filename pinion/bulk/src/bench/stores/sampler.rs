//! The thread that asks the stores. Each store has a task, so a dead one holds up no other.

use super::reading::Reading;
use super::track::{TimeRange, Track};
use super::{Observed, seconds};
use pinion_client::{ClientError, Cluster, Error, StoreId};
use pinion_console::connection::ConnectArguments;
use pinion_console::host::{LOOK_EVERY, PauseDetector};
use pinion_runtime::cold::join_all;
use pinion_runtime::executor::Io;
use pinion_runtime::mailbox::oneshot;
use pinion_runtime::time::timeout;
use pinion_runtime::{now, sleep, spawn};
use rustix::thread::{sched_getaffinity, sched_setaffinity};
use std::cell::RefCell;
use std::fmt::Write as _;
use std::rc::Rc;
use std::time::Duration;

pub(super) const THREAD: &str = "stores-side";
/// The time between two questions to a store: so much for each store, within these bounds.
const PERIOD_PER_STORE: Duration = Duration::from_millis(10);
const PERIOD_MIN: Duration = Duration::from_millis(250);
const PERIOD_MAX: Duration = Duration::from_secs(1);
/// How often new stores and new addresses are looked for.
const LIST_EVERY: Duration = Duration::from_secs(10);
/// How long a run waits for a store's first or last reading.
const READING_WAIT_MAX: Duration = Duration::from_secs(1);

struct StoreSampler {
    cluster: Cluster,
    observed: RefCell<Observed>,
    pause_detector: RefCell<PauseDetector>,
}

/// Samples, and answers requests for all readings until their sender is dropped.
pub(super) fn run(to: ConnectArguments, requests: flume::Receiver<oneshot::Sender<Observed>>) {
    // This thread would otherwise share the processor of the pinned thread that has started it.
    if let Ok(processors) = sched_getaffinity(Some(rustix::process::getpid())) {
        let _ = sched_setaffinity(None, &processors);
    }
    let _ = Io::Portable.block_on(async move {
        let sampler = StoreSampler::start(&to).await;
        while let Ok(request) = requests.recv_async().await {
            let _ = request.send(match &sampler {
                Ok(sampler) => sampler.read_all().await,
                Err(error) => Observed::failed(&format!("{error:#}")),
            });
        }
    });
}

impl StoreSampler {
    async fn start(connection: &ConnectArguments) -> anyhow::Result<Rc<Self>> {
        let (cluster, pause_detector) =
            (connection.open().await?, RefCell::new(PauseDetector::begin()));
        let sampler = Rc::new(Self { cluster, observed: RefCell::default(), pause_detector });
        spawn(sampler.clone().watch_client());
        if let Err(denied) = sampler.cluster.check_is_monitor() {
            sampler.observed.borrow_mut().failure =
                Some(pinion_console::text::name(&denied.to_string()));
            return Ok(sampler);
        }
        sampler.find_stores().await?;
        let lister = sampler.clone();
        spawn(async move {
            loop {
                sleep(LIST_EVERY).await;
                let _ = lister.find_stores().await;
            }
        });
        Ok(sampler)
    }

    async fn find_stores(self: &Rc<Self>) -> Result<(), Error> {
        let mut records = self.cluster.stores().await?;
        records.retain(|record| !record.is_removed);
        let count = u32::try_from(records.len()).unwrap_or(u32::MAX);
        let period = (PERIOD_PER_STORE * count).clamp(PERIOD_MIN, PERIOD_MAX);
        for store in records.iter().map(|record| record.id.0) {
            self.observed.borrow_mut().stores.entry(store).or_insert_with(|| {
                let sampler = self.clone();
                spawn(async move {
                    loop {
                        sleep(period).await;
                        sampler.read_store(store).await;
                    }
                });
                Track::default()
            });
        }
        Ok(())
    }

    async fn read_all(&self) -> Observed {
        let read = async |store: u64| {
            let asked = seconds(now());
            if timeout(READING_WAIT_MAX, self.read_store(store)).await.is_none() {
                let stores = &mut self.observed.borrow_mut().stores;
                stores.entry(store).or_default().unanswered.get_or_insert(asked);
            }
        };
        let present = |(id, track): (&u64, &Track)| track.unanswered.is_none().then_some(*id);
        let stores: Vec<_> = self.observed.borrow().stores.iter().filter_map(present).collect();
        join_all(stores.into_iter().map(read)).await;
        self.read_client();
        self.observed.borrow().clone()
    }

    async fn read_store(&self, store: u64) {
        let from = seconds(now());
        let answer = self.cluster.store_statistics(StoreId(store)).await;
        let asked = TimeRange { from, to: seconds(now()) };
        let stores = &mut self.observed.borrow_mut().stores;
        let track = stores.entry(store).or_default();
        match answer.map(|text| Reading::parse(&text)) {
            Ok(reading) if reading.host.get("life") != 0 => track.note(reading, asked),
            // The store was paused in the middle of this answer. The next one has it all.
            Ok(_) => {}
            Err(denied @ Error::Failed(ClientError::Denied(_))) => {
                track.refusal = Some(pinion_console::text::name(&denied.to_string()));
                track.unanswered = None;
            }
            Err(_) => _ = track.unanswered.get_or_insert(from),
        }
    }

    async fn watch_client(self: Rc<Self>) {
        loop {
            let due = now() + PERIOD_MIN;
            while now() < due {
                sleep(LOOK_EVERY).await;
                self.pause_detector.borrow_mut().look();
            }
            self.read_client();
        }
    }

    /// Reads this process like a store, with its threads for cores.
    #[expect(clippy::disallowed_methods, reason = "the kernel makes these files in memory")]
    fn read_client(&self) {
        let from = seconds(now());
        self.pause_detector.borrow_mut().look();
        let mut text = self.pause_detector.borrow().line();
        for thread in std::fs::read_dir("/proc/self/task").into_iter().flatten().flatten() {
            let times =
                std::fs::read_to_string(thread.path().join("schedstat")).unwrap_or_default();
            let _ = write!(text, "\ncounters.{}", thread.file_name().display());
            for (name, nanos) in ["running", "runnable"].into_iter().zip(times.split(' ')) {
                let _ = write!(text, " {name}_us={}", nanos.parse::<u64>().unwrap_or(0) / 1000);
            }
        }
        let asked = TimeRange { from, to: seconds(now()) };
        self.observed.borrow_mut().client.note(Reading::parse(&text), asked);
    }
}
