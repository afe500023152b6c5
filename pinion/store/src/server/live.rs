//! Carries changed settings to the cores of a running store, and their callers' requests for a
//! reload to the program. The program reads the file, because no core may wait for it.

use super::host_thread::Questions;
use super::{overrides, plan, security};
use crate::config::Config;
use anyhow::Result;
use futures_util::future::LocalBoxFuture;
use pinion_runtime::mailbox::oneshot;
use pinion_runtime::spawn;
use pinion_security::{Gate, Mode};
use pinion_shard::{LiveLimits, SettingsSource, Shard};
use pinion_types::Refusal;
use serde_json::{Value, json};
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// Reloads that may wait for an earlier one.
const REQUESTS_MAX: usize = 64;
/// How long a reload waits for the cores.
const TAKE_MAX: Duration = Duration::from_secs(2);
/// When a caller should come back who has found too many reloads.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// Why a store cannot reload.
pub const NO_FILE: &str = "the store was started without a file of settings (--config)";

/// Somebody asks for a reload.
pub struct ReloadRequest {
    /// Nothing is to change.
    pub dry_run: bool,
    /// Takes the outcome, as JSON.
    pub reply: Box<dyn FnOnce(String) + Send>,
}

/// The settings of a running store. Once this is dropped, the store refuses to reload.
pub struct LiveSettings {
    started: Config,
    in_effect: Config,
    file: Option<String>,
    description: Arc<str>,
    requests: (flume::Sender<ReloadRequest>, flume::Receiver<ReloadRequest>),
    /// Each holds one update. A newer one replaces it.
    cores: Vec<(flume::Sender<Update>, flume::Receiver<Update>)>,
    host: Questions,
    gate: Gate,
}

struct Update {
    limits: LiveLimits,
    description: Arc<str>,
    /// The core drops this when it keeps the limits.
    _waiter: flume::Sender<()>,
}

impl LiveSettings {
    pub(super) fn new(config: &Config, file: Option<String>, host: Questions, gate: Gate) -> Self {
        Self {
            started: config.clone(),
            in_effect: config.clone(),
            description: describe(config, file.as_deref(), &[]),
            file,
            requests: flume::bounded(REQUESTS_MAX),
            cores: Vec::new(),
            host,
            gate,
        }
    }

    pub(super) fn add_core(&mut self) -> CoreSettings {
        let (sender, updates) = flume::bounded(1);
        self.cores.push((sender, updates.clone()));
        let description = RefCell::new(self.description.clone());
        CoreSettings { description, requests: self.requests.0.clone(), updates }
    }

    /// The settings that the store keeps now. `cores` and `memory` are never 0.
    pub fn in_effect(&self) -> &Config {
        &self.in_effect
    }

    /// Both ends of the queue of reloads.
    pub fn requests(&self) -> (flume::Sender<ReloadRequest>, flume::Receiver<ReloadRequest>) {
        self.requests.clone()
    }

    /// The store's gate, which has its audit log.
    pub fn gate(&self) -> &Gate {
        &self.gate
    }

    /// The settings that would be in effect after a reload of `wanted`, and warnings about them.
    ///
    /// # Errors
    /// If a start would refuse `wanted` on every machine.
    pub fn after_reload(&self, wanted: &Config) -> Result<(Config, Vec<String>)> {
        let mut problems = wanted.problems_anywhere();
        problems.extend(wanted.port_problem());
        let mut config = self.in_effect.with_live_of(&wanted.clone().unless(&problems)?);
        let mut warnings = Vec::new();
        if !plan::fits_memory(&self.started, &config) {
            let (limits, kept) = (&mut config.limits, &self.in_effect.limits);
            limits.key_max = kept.key_max;
            limits.value_max = kept.value_max;
            limits.scan_bytes_max = kept.scan_bytes_max;
            let why = "the new sizes of keys, values and scans do not fit the memory, the messages \
                       or the log's segments that the store has started with";
            warnings.push(why.to_owned());
        }
        warnings.extend(overrides::warnings(&config));
        let is_plain = self.gate.credentials().mode() == Mode::Plain && wanted.certs.is_none();
        let exposure = security::problem_without_certificates(wanted).filter(|_| is_plain);
        let refusals = wanted.processor_problem().into_iter().chain(exposure);
        warnings.extend(refusals.map(|why| format!("a start would be refused: {why}")));
        Ok((config, warnings))
    }

    /// Gives all cores the result of [`Self::after_reload`], and waits for them. `pending` are the
    /// changes that need a restart. Returns `false` if a core is late; it follows when it runs.
    pub fn apply(&mut self, config: Config, pending: &[Value]) -> bool {
        let limits = plan::live(&self.started, &config);
        self.description = describe(&config, self.file.as_deref(), pending);
        let (waiter, taken) = flume::bounded(0);
        for (core, untaken) in &self.cores {
            drop(untaken.try_recv());
            let (limits, description) = (limits.clone(), self.description.clone());
            // Only this thread sends, so the channel is not full.
            let _ = core.try_send(Update { limits, description, _waiter: waiter.clone() });
        }
        drop(waiter);
        self.host.note_settings(&config);
        self.in_effect = config;
        taken.recv_timeout(TAKE_MAX) == Err(flume::RecvTimeoutError::Disconnected)
    }
}

fn describe(config: &Config, file: Option<&str>, pending: &[Value]) -> Arc<str> {
    json!({ "file": file, "settings": config.values(), "pending": pending }).to_string().into()
}

/// A core's end of the [`LiveSettings`].
pub(super) struct CoreSettings {
    description: RefCell<Arc<str>>,
    requests: flume::Sender<ReloadRequest>,
    updates: flume::Receiver<Update>,
}

impl CoreSettings {
    /// Lets a core that accepts connections follow all reloads, also one during its start.
    pub(super) fn attach(self, shard: &Shard) {
        let (own, shard) = (Rc::new(self), shard.clone());
        shard.set_settings_source(own.clone());
        spawn(async move {
            while let Ok(update) = own.updates.recv_async().await {
                shard.set_live_limits(update.limits);
                own.description.replace(update.description);
            }
        });
    }
}

impl SettingsSource for CoreSettings {
    fn describe(&self) -> String {
        self.description.borrow().to_string()
    }

    fn reload(&self, dry_run: bool) -> LocalBoxFuture<'_, Result<String, Refusal>> {
        let (reply, outcome) = oneshot::channel();
        // The caller may have gone; ignore the error.
        let reply = Box::new(move |outcome| drop(reply.send(outcome)));
        let sent = self.requests.try_send(ReloadRequest { dry_run, reply });
        Box::pin(async move {
            match sent {
                Ok(()) => outcome.await.map_err(|_| Refusal::ShuttingDown),
                Err(flume::TrySendError::Full(_)) => {
                    Err(Refusal::ServerBusy { retry_after: RETRY_AFTER })
                }
                Err(_) => Ok(json!({ "error": NO_FILE }).to_string()),
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::LIVE;

    fn config(text: &str) -> Config {
        Config::from_toml(&format!("cores = 2\nmemory = '8G'\n{text}")).unwrap()
    }

    /// tests/commands/reload.rs and the simulator show what the cores do with their limits.
    #[test]
    fn each_live_setting_reaches_its_limit() {
        let started = config("");
        for name in LIVE.iter().filter(|name| **name != "log_level") {
            let file = config(&format!("{name} = 77"));
            let live = plan::live(&started, &started.with_live_of(&file));
            let (connection, request) = (&live.connection, &live.connection.request);
            let (limit, expected) = match *name {
                "raft.snapshot_rate" => (live.snapshot_bytes_per_second, 77),
                "raft.store_snapshot_rate" => (live.store_snapshot_bytes_per_second, 77),
                "scrub.rate" => (live.scrub_bytes_per_second, 77),
                "scrub.interval_seconds" => (live.scrub_interval.as_secs(), 77),
                "limits.key_max" => (request.key_bytes_max as u64, 77),
                "limits.value_max" => (request.value_bytes_max as u64, 77),
                "limits.scan_bytes_max" => (request.scan_bytes_max as u64, 77),
                // The largest message always fits.
                "limits.inflight_bytes_max" => (live.admission.bytes_max as u64, 32 << 20),
                "limits.inflight_calls_max" => (live.admission.calls_max as u64, 77),
                "limits.connection_calls_max" => (connection.calls_in_flight_max as u64, 77),
                "limits.busy_percent" => (connection.busy_percent.into(), 77),
                "limits.idle_seconds_max" => (connection.idle_timeout.as_secs(), 77),
                _ => panic!("{name} has no test"),
            };
            assert_eq!(limit, expected, "{name}");
        }
    }

    #[test]
    fn sizes_grow_only_within_what_the_start_has_planned() {
        let fits = |started: &Config, file| {
            plan::fits_memory(started, &started.with_live_of(&config(file)))
        };
        let (large, small) = (config(""), Config { memory: "256M".parse().unwrap(), ..config("") });
        assert!(fits(&large, "limits.value_max = '16M'"));
        assert!(!fits(&large, "limits.value_max = '17M'\nlog.segment_size = '128M'"));
        assert!(!fits(&small, "limits.value_max = '16M'"));
        assert!(fits(&small, "limits = { message_max = '16M', inflight_bytes_max = '16M' }"));
    }
}
