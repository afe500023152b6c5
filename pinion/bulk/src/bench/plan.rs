//! What a run will do, from its flags and files. All input is checked here, before the run.

mod toml_file;
mod toml_script;
mod usage;
mod ycsb;

use super::amounts::Amounts;
use super::keys::Keys;
use super::script::Script;
use super::shape::{Kind, Shape};
use super::trace::Trace;
use super::{Interface, length, whole};
use crate::options::bench::{Arrivals, BenchOptions, Workload};
use anyhow::{Context as _, bail, ensure};
use pinion_capnp::limits::KEY_BYTES_MAX;
use pinion_console::lines::Lines;
use pinion_console::size::Size;
use serde_json::{Value, json};
use std::path::Path;
use std::time::Duration;

/// Bytes of the records in one call at most: just under the message that a store takes by default.
const BATCH_BYTES_MAX: u64 = (32 << 20) - (64 << 10);
/// The same for a batch with reads, whose values must fit one answer.
const READ_BATCH_BYTES_MAX: u64 = pinion_capnp::raw::VALUES_BYTES_MAX as u64;
/// Bytes of a batch whose size the run chooses, unless one record is larger. Every connection has
/// one in flight, and a small store must write them all within the timeout.
pub(super) const CHOSEN_BATCH_BYTES_MAX: u64 = 1 << 20;
/// Bytes that a record takes in a call beside its value.
const RECORD_OVERHEAD_BYTES: u64 = 64;
/// Puts in one call at most while records are loaded before a measurement.
const LOAD_BATCH_MAX: usize = 128;
/// Connections of a thread that load the records. Further threads add theirs up to `--connections`.
const LOAD_CONNECTIONS: usize = 8;
/// Bytes of a workload's file at most.
const FILE_BYTES_MAX: usize = 1 << 20;
/// Characters of a workload's name that go into the name of a folder.
const NAME_CHARS_MAX: usize = 40;
/// A drawn seed is below this, so that every reader of JSON keeps it exact.
pub(super) const SEED_END: u64 = 1 << 53;

/// All that decides the calls of a measurement.
#[derive(Clone)]
pub(super) struct Plan {
    /// The flags, with the values of a file for those that were not given.
    pub(super) options: BenchOptions,
    pub(super) interface: Interface,
    pub(super) shape: Shape,
    pub(super) keys: Keys,
    /// If there is a trace, it gives the requests instead of `shape` and `keys`.
    pub(super) trace: Option<Trace>,
    /// Whether the run ends after `options.duration` at the latest.
    pub(super) is_timed: bool,
    pub(super) largest: Largest,
    /// The processors that the client may use.
    pub(super) processors: usize,
    /// Whether this plan writes the records of another.
    pub(super) is_preload: bool,
    /// Tells the keys that this run's script inserts from those of other runs.
    pub(super) run_id: u64,
}

/// The largest key and value of a file, each in bytes and with the location that asks for it.
#[derive(Clone, Default)]
pub(super) struct Largest {
    pub(super) key: (u64, String),
    pub(super) value: (u64, String),
}

impl Largest {
    /// Notes the sizes of a line, and refuses those that no call can carry.
    pub(super) fn note(
        &mut self,
        key_bytes: u64,
        value_bytes: u64,
        location: impl Fn() -> String,
    ) -> anyhow::Result<()> {
        for (what, bytes, limit, largest) in [
            ("key", key_bytes, KEY_BYTES_MAX as u64, &mut self.key),
            ("value", value_bytes, BATCH_BYTES_MAX, &mut self.value),
        ] {
            ensure!(
                bytes <= limit,
                "a {what} of {bytes} bytes is over the limit of {}",
                Size(limit)
            );
            if bytes > largest.0 {
                *largest = (bytes, location());
            }
        }
        Ok(())
    }
}

/// The contents of a workload's file, in either format.
#[derive(Default)]
struct Described {
    shape: Shape,
    script: Option<Script>,
    largest: Largest,
    records: Option<u64>,
    operations: Option<u64>,
    duration: Option<Duration>,
    connections: Option<u64>,
    rate: Option<u64>,
}

impl Plan {
    pub(super) fn new(mut options: BenchOptions, interface: Interface) -> anyhow::Result<Self> {
        if draws_seed(&options) {
            options.seed = pinion_runtime::random_u64() % SEED_END;
        }
        let file =
            options.workload_file.as_deref().map(|path| read(path, interface)).transpose()?;
        let (has_file, file) = (file.is_some(), file.unwrap_or_default());
        let is_timed = file.fill_in(&mut options);
        let Described { mut shape, script, mut largest, .. } = file;
        if let Some(mut script) = script {
            usage::check_for_script(&options)?;
            script.sets.follow_flags(&options);
            options.records = script.sets.records();
            shape.set_script(script);
        }
        let prefix = options.key_prefix.as_deref().unwrap_or_default().as_bytes();
        // The file's own mix chooses the keys, so that `--workload load` loads them.
        let keys = Keys::new(&shape, options.records, prefix).context(largest.key.1.clone())?;
        if !prefix.is_empty() && options.trace.is_none() {
            let key_bytes = shape.key_size.max().saturating_add(prefix.len() as u64);
            largest.note(key_bytes, 0, || "--key-prefix".to_owned()).context("--key-prefix")?;
        }
        let flag_decides = |field| !has_file || options.given.has(field);
        if flag_decides("workload") {
            shape.set_workload(options.workload);
            if options.workload != Workload::Load {
                // This mix may need longer keys for inserts.
                Keys::new(&shape, options.records, prefix).context(largest.key.1.clone())?;
            }
        }
        if flag_decides("distribution") {
            shape.choice = options.distribution.into();
        }
        if flag_decides("value_size") {
            shape.value_size = Amounts::fixed(options.value_size);
            largest.value.0 = 0;
        }
        options.value_size = whole(shape.value_size.mean().round());
        let processors = std::thread::available_parallelism().map_or(usize::MAX, usize::from);
        let mut plan = Self {
            options,
            interface,
            shape,
            keys,
            trace: None,
            is_timed,
            largest,
            processors,
            is_preload: false,
            run_id: 0,
        };
        if let Some(wrong) = usage::wrong(&plan) {
            bail!(wrong);
        }
        usage::check_unused(&plan)?;
        if let Some(path) = &plan.options.trace {
            let (trace, largest) = Trace::check(path, &plan)?;
            plan.shape.name = name_of(path);
            (plan.trace, plan.largest) = (Some(trace), largest);
        }
        plan.check_batch()?;
        Ok(plan)
    }

    /// The plan that writes the records before this one is measured.
    pub(super) fn preload(&self) -> Self {
        let BenchOptions { connections, threads, .. } = self.options;
        let options = BenchOptions {
            workload: Workload::Load,
            one_call: false,
            across: false,
            snapshot: false,
            connections: connections.clamp(LOAD_CONNECTIONS, LOAD_CONNECTIONS * threads),
            depth: 1,
            batch: self.chosen_batch().min(LOAD_BATCH_MAX),
            rate: Vec::new(),
            deadline: None,
            operations: None,
            warmup: Duration::ZERO,
            ..self.options.clone()
        };
        let mut load = Self { options, is_timed: false, is_preload: true, ..self.clone() };
        load.shape.set_workload(Workload::Load);
        load
    }

    pub(super) fn is_load(&self) -> bool {
        self.options.workload == Workload::Load
    }

    /// Whether one distribution and one size of values hold for all keys of the run.
    pub(super) fn has_one_set(&self) -> bool {
        self.trace.is_none() && self.shape.script.is_none()
    }

    /// Whether calls are due at planned times.
    pub(super) fn is_open_loop(&self) -> bool {
        match &self.trace {
            Some(trace) => trace.speed.is_finite() && !self.is_load(),
            None => !self.options.rate.is_empty(),
        }
    }

    /// Whether the calls in flight grow beyond `connections` × `depth` as the pace needs.
    pub(super) fn grows(&self) -> bool {
        self.is_open_loop() && !self.options.given.has("depth")
    }

    /// The number of steps, one for each rate, and the length of each if it is known.
    pub(super) fn steps(&self) -> (u32, Option<Duration>) {
        let count = u32::try_from(self.options.rate.len().max(1)).unwrap_or(u32::MAX);
        (count, self.is_timed.then(|| self.options.duration / count))
    }

    /// The start and the end of the range that has all keys of the run.
    pub(super) fn key_range(&self) -> (Vec<u8>, Vec<u8>) {
        self.trace.as_ref().map_or_else(|| self.keys.range(), Trace::range)
    }

    /// The interface and the workload, for the name of a folder.
    pub(super) fn folder_name(&self) -> String {
        let plain = |c: char| if c.is_ascii_alphanumeric() { c } else { '-' };
        let name: String = self.shape.name.chars().take(NAME_CHARS_MAX).map(plain).collect();
        format!("{:?}-{name}", self.interface).to_lowercase()
    }

    /// Every option that changes the work, as a flat object.
    pub(super) fn json(&self) -> Value {
        let options = &self.options;
        let mut all = self.trace.as_ref().map_or_else(|| self.shape.json(), Trace::json);
        let is_search = options.find_rate.is_some();
        for (name, value) in [
            ("interface", json!(format!("{:?}", self.interface).to_lowercase())),
            ("workload", json!(self.shape.name)),
            ("records", json!(self.trace.is_none().then_some(options.records))),
            ("duration_seconds", json!(self.is_timed.then_some(options.duration.as_secs_f64()))),
            ("operations", json!(options.operations)),
            ("warmup_seconds", json!(options.warmup.as_secs_f64())),
            ("timeout_seconds", json!(options.timeout.as_secs_f64())),
            ("threads", json!(options.threads)),
            ("connections", json!(options.connections)),
            ("depth", json!(options.depth)),
            ("depth_grows", json!(self.grows())),
            ("batch", json!(options.batch)),
            ("rate", if is_search { json!([]) } else { json!(options.rate) }),
            ("find_rate", json!(options.find_rate.as_ref().map(|limit| &limit.text))),
            // These four are null by default, like the options that a summary lacks.
            ("arrivals", json!((options.arrivals == Arrivals::Random).then_some("random"))),
            ("deadline_seconds", json!(options.deadline.map(|time| time.as_secs_f64()))),
            ("low_priority", json!(options.priority.is_low.then_some(true))),
            ("independent", json!(options.independent.then_some(true))),
            ("one_call", json!(options.one_call)),
            ("across", json!(options.across)),
            ("snapshot", json!(options.snapshot)),
            ("through_store", json!(options.through_store)),
            ("serializable", json!(options.serializable)),
            ("no_load", json!(options.no_load)),
            ("pinned", json!(options.cpu.is_some())),
            ("cores", json!(options.cores)),
            ("memory_bytes", json!(options.memory)),
        ] {
            all[name] = value;
        }
        all
    }

    /// Refuses a `--batch` that does not fit one call. A measured transaction may have any size,
    /// because the client sends it in several calls.
    fn check_batch(&self) -> anyhow::Result<()> {
        let is_bounded =
            self.interface == Interface::Raw || self.options.one_call || self.is_load();
        let asked = self.options.batch;
        let bytes_max =
            if self.shape.has(&[Kind::Read]) { READ_BATCH_BYTES_MAX } else { BATCH_BYTES_MAX };
        let fitting = self.records_in(bytes_max, self.shape.value_size.max());
        ensure!(
            !is_bounded || asked <= fitting,
            "{asked} such values do not fit one call: give a --batch of at most {fitting}"
        );
        Ok(())
    }

    /// A batch of the usual size, which fits one call even with the largest values.
    fn chosen_batch(&self) -> usize {
        if self.shape.script.is_some() {
            // The generator ends a call when it has enough bytes.
            return LOAD_BATCH_MAX;
        }
        let usual = self.records_in(CHOSEN_BATCH_BYTES_MAX, self.options.value_size);
        usual.min(self.records_in(BATCH_BYTES_MAX, self.shape.value_size.max()))
    }

    /// How many records fit into so many bytes; at least one.
    fn records_in(&self, bytes: u64, value_size: u64) -> usize {
        length(bytes / value_size.saturating_add(RECORD_OVERHEAD_BYTES + self.largest.key.0)).max(1)
    }
}

impl Described {
    /// Sets the options that the user did not give. Returns whether the run has a time limit.
    fn fill_in(&self, options: &mut BenchOptions) -> bool {
        let given = options.given.clone();
        if let Some(records) = self.records.filter(|_| !given.has("records")) {
            options.records = records;
        }
        if let Some(count) = self.connections.filter(|_| !given.has("connections")) {
            options.connections = length(count);
        }
        // Each thread needs a connection.
        if !given.has("connections") {
            options.connections = options.connections.max(options.threads);
        }
        if options.find_rate.is_some() {
            if !given.has("duration") {
                options.duration = super::search::PROBE;
            }
            return true;
        }
        if options.rate.is_empty() {
            options.rate.extend(self.rate);
        }
        if options.workload == Workload::Load {
            return false;
        }
        if given.has("duration") {
            return true;
        }
        options.duration = self.duration.unwrap_or(options.duration);
        if options.rate.len() <= 1 {
            options.operations = options.operations.or(self.operations);
        }
        self.duration.is_some() || options.operations.is_none() && options.trace.is_none()
    }
}

/// Whether the run needs a seed of its own, because other runs may have filled the stores' caches.
pub(super) fn draws_seed(options: &BenchOptions) -> bool {
    let is_shared = options.connect.is_some() || options.rounds.against.is_some();
    is_shared && !options.given.has("seed") && options.print_operations.is_none()
}

/// Reads a workload's file. It is TOML if its name says so, or if it has a mix or
/// transactions.
#[expect(clippy::disallowed_types, reason = "the command line reads its input; no core runs")]
fn read(path: &Path, interface: Interface) -> anyhow::Result<Described> {
    let name = pinion_console::text::name(&path.to_string_lossy());
    let file = std::fs::File::open(path).with_context(|| format!("cannot read {name}"))?;
    let (mut lines, mut text) = (Lines::new(file, &name)?, String::new());
    while let Some(line) = lines.read()? {
        // Java writes its comments in Latin-1.
        text.extend([&String::from_utf8_lossy(&line), "\n"]);
        ensure!(text.len() <= FILE_BYTES_MAX, "{name} is too long for a workload; see --trace");
    }
    let is_toml = path.extension().is_some_and(|end| end.eq_ignore_ascii_case("toml"))
        || text.lines().any(|line| {
            let line = line.trim_start_matches([' ', '\t', '[']);
            let word = line.split(['.', ']', ' ', '=']).next();
            line.starts_with("mix") || matches!(word, Some("sets" | "transactions"))
        });
    let mut described = match is_toml {
        true => toml_file::parse(&text, &name, interface)?,
        false => ycsb::parse(&text, &name)?,
    };
    if described.shape.name.is_empty() {
        described.shape.name = name_of(path);
    }
    Ok(described)
}

fn name_of(path: &Path) -> String {
    match path.file_stem().filter(|stem| *stem != "-") {
        Some(stem) => stem.to_string_lossy().into_owned(),
        None => "trace".to_owned(),
    }
}

#[cfg(test)]
pub(super) mod tests;
