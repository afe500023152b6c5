//! `/view.json`: the latest view of the cluster.
//!
//! The first request starts a thread that is a client of the cluster, so the status thread never
//! waits for a store. It makes one view a second, and all requests share its bytes. Without
//! requests it closes its connections after [`IDLE_MAX`], and ends when its history is outdated.

use super::http::{OK, Response, UNAVAILABLE};
use super::source::{CONNECT_MAX, Source};
use crate::view::model::View;
use crate::view::{History, Observer, WINDOW};
use flate2::Compression;
use flate2::write::GzEncoder;
use mio::Waker;
use pinion_runtime::executor::Io;
use pinion_runtime::{now, sleep};
use std::io::Write as _;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, Sender, SyncSender, TryRecvError, TrySendError};
use std::time::Duration;

/// How long views are made after the last request.
const IDLE_MAX: Duration = Duration::from_secs(5);

/// The status thread's end of the exchange.
pub(super) struct Views {
    gatherer: Gatherer,
    /// Tells the thread of a request. Dropping this ends the thread.
    requests: Option<SyncSender<()>>,
    published: Receiver<Option<Encoded>>,
    /// `None` while no views are made.
    latest: Option<Encoded>,
}

impl Views {
    pub(super) fn new(source: Source, waker: Arc<Waker>) -> Self {
        let (views, published) = mpsc::channel();
        Self {
            gatherer: Gatherer { source, views, waker },
            requests: None,
            published,
            latest: None,
        }
    }

    /// Takes in what the thread has published.
    pub(super) fn receive(&mut self) {
        if let Some(latest) = self.published.try_iter().last() {
            self.latest = latest;
        }
    }

    /// The response to a request, or `None` if it has to wait for the first view.
    pub(super) fn request(&mut self, accepts_gzip: bool) -> Option<Response> {
        if self.gatherer.source.store.get().is_none() {
            return Some(unavailable("starting"));
        }
        let told = self.requests.as_ref().map(|requests| requests.try_send(()));
        if matches!(told, None | Some(Err(TrySendError::Disconnected(())))) {
            let (sender, requests) = mpsc::sync_channel(1);
            let gatherer = self.gatherer.clone();
            let thread = std::thread::Builder::new().name("view".to_owned());
            if let Err(error) = thread.spawn(move || gatherer.run(requests)) {
                return Some(unavailable(format_args!("cannot start a thread: {error}")));
            }
            self.requests = Some(sender);
        }
        self.latest.as_ref().map(|latest| match latest {
            Ok(Bodies { gzip, .. }) if accepts_gzip => gzip.clone(),
            Ok(Bodies { plain, .. }) => plain.clone(),
            Err(error) => unavailable(format_args!("{error:#}")),
        })
    }
}

pub(super) fn unavailable(why: impl std::fmt::Display) -> Response {
    Response::text(UNAVAILABLE, format!("{why}\n"))
}

type Encoded = anyhow::Result<Bodies>;

struct Bodies {
    plain: Response,
    gzip: Response,
}

fn encode(view: &View) -> Encoded {
    let json = serde_json::to_vec(view)?;
    let mut gzip = GzEncoder::new(Vec::new(), Compression::fast());
    gzip.write_all(&json)?;
    let response = |body: Vec<u8>, is_gzip| Response {
        status: OK,
        content_type: "application/json",
        is_gzip,
        body: body.into(),
    };
    Ok(Bodies { plain: response(json, false), gzip: response(gzip.finish()?, true) })
}

/// The thread that makes the views.
#[derive(Clone)]
struct Gatherer {
    source: Source,
    views: Sender<Option<Encoded>>,
    waker: Arc<Waker>,
}

impl Gatherer {
    fn run(self, mut requests: Receiver<()>) {
        let mut history = History::default();
        loop {
            let gatherer = self.clone();
            // io_uring would take locked memory from the cores.
            let ended = Io::Portable.block_on(async move {
                Box::pin(gatherer.gather(&requests, &mut history)).await;
                (requests, history)
            });
            match ended {
                Ok(kept) => (requests, history) = kept,
                Err(error) => return self.publish(Some(Err(error.into()))),
            }
            self.publish(None);
            if requests.recv_timeout(WINDOW).is_err() {
                return;
            }
        }
    }

    /// Publishes views for as long as requests arrive.
    async fn gather(&self, requests: &Receiver<()>, history: &mut History) {
        let (mut observer, mut requested) = (None::<Observer>, now());
        while requested.elapsed() < IDLE_MAX {
            if let Some(observer) = &mut observer {
                self.publish(Some(observer.next(history).await.and_then(|view| encode(&view))));
            } else if let Some(connected) = self.connect().await {
                // That takes long if stores hang, and the first request still waits for its view.
                (observer, requested) = (Some(connected), now());
            }
            match requests.try_recv() {
                Ok(()) => requested = now(),
                Err(TryRecvError::Empty) => {}
                Err(TryRecvError::Disconnected) => return,
            }
        }
    }

    async fn connect(&self) -> Option<Observer> {
        let connected = async {
            let (_, cluster) = self.source.connect().await?;
            Observer::new(cluster, self.source.keys).await
        };
        match connected.await {
            Ok(observer) => Some(observer),
            Err(error) => {
                self.publish(Some(Err(error)));
                sleep(CONNECT_MAX).await;
                None
            }
        }
    }

    fn publish(&self, view: Option<Encoded>) {
        // The status thread may have ended; ignore the errors.
        let _ = self.views.send(view);
        let _ = self.waker.wake();
    }
}
