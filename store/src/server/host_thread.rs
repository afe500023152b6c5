//! The thread that adds the process, the machine and the settings to a store's statistics.
//!
//! It sleeps until somebody asks, and then watches for pauses of the process for a while.

use crate::config::{Config, Cpus};
use flume::RecvTimeoutError;
use pinion_common::host;
use pinion_common::host::{LOOK_EVERY, Witness};
use pinion_runtime::mailbox::oneshot;
use pinion_shard::Shard;
use pinion_shard::core::counters::HostLines;
use serde_json::{Value, json};
use std::thread::JoinHandle;

/// Looks for pauses after a question: those of ten seconds.
const LOOKS_MAX: u32 = 200;
/// Questions that may wait. Further ones are answered without the host's lines.
const QUESTIONS_MAX: usize = 64;
/// The sections of the settings that change a store's work. They hold no path and no secret.
const SECTIONS: [&str; 7] = ["log", "tree", "raft", "region", "txn", "scrub", "limits"];

type Question = oneshot::Sender<Vec<String>>;

/// Dropping this ends the thread.
pub(super) struct HostThread {
    questions: Questions,
    thread: Option<JoinHandle<()>>,
}

/// A core's way to the thread. `None` ends the thread.
#[derive(Clone)]
pub(super) struct Questions(flume::Sender<Option<Question>>);

impl HostThread {
    pub(super) fn start(config: &Config) -> std::io::Result<Self> {
        let (sender, receiver) = flume::bounded(QUESTIONS_MAX);
        let setup = format!("setup {}", setup(config));
        let thread = std::thread::Builder::new().name("host".to_owned());
        let thread = thread.spawn(move || answer(&receiver, &setup))?;
        Ok(Self { questions: Questions(sender), thread: Some(thread) })
    }

    pub(super) fn questions(&self) -> Questions {
        self.questions.clone()
    }
}

impl Drop for HostThread {
    fn drop(&mut self) {
        let _ = self.questions.0.send(None);
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

impl Questions {
    pub(super) fn attach(self, shard: &Shard) {
        let lines = HostLines(Box::new(move || {
            let (question, answer) = oneshot::channel();
            let _ = self.0.try_send(Some(question));
            Box::pin(async { answer.await.unwrap_or_default() })
        }));
        lines.attach(shard);
    }
}

fn answer(questions: &flume::Receiver<Option<Question>>, setup: &str) {
    let (mut witness, mut looks_left) = (Witness::begin(), 0);
    loop {
        let received = match looks_left {
            0 => questions.recv().inspect(|_| witness.skip()).map_err(RecvTimeoutError::from),
            _ => questions.recv_timeout(LOOK_EVERY),
        };
        witness.look();
        match received {
            Ok(Some(question)) => {
                let _ = question.send(vec![witness.line(), setup.to_owned()]);
                looks_left = LOOKS_MAX;
            }
            Err(RecvTimeoutError::Timeout) => looks_left -= 1,
            Ok(None) | Err(RecvTimeoutError::Disconnected) => return,
        }
    }
}

/// A flat object with the properties of the store that change its work.
fn setup(config: &Config) -> Value {
    let mut setup = json!({
        "filesystem": host::filesystem(&config.data_dir),
        "memory": format!("{}M", config.memory.0 >> 20),
        "pinned": config.cpus != Cpus::None,
        "ticker": config.ticker,
        "build": if cfg!(debug_assertions) { "debug" } else { "release" },
    });
    // A path that is not UTF-8 could not be serialized.
    let config = Config { data_dir: "".into(), certs: None, ..config.clone() };
    let settings = serde_json::to_value(config).unwrap_or_default();
    for section in SECTIONS {
        for (name, value) in settings[section].as_object().into_iter().flatten() {
            setup[format!("{section}.{name}")] = value.clone();
        }
    }
    setup
}
