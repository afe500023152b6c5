//! The lines of `Admin.statistics` from which a benchmark learns why calls were slow.
//!
//! Each core gives a line `counters.CORE name=number name=number ...`. A reader takes the
//! difference of two answers, and ignores the names that it does not know.

use crate::core::mailbox::ANSWER_MAX;
use crate::frontend::services::CoreServices;
use futures_util::future::LocalBoxFuture;
use pinion_runtime::now;
use pinion_runtime::usage::UsageMeter;
use std::cell::{Cell, OnceCell, RefCell};
use std::fmt::Write as _;
use std::time::Duration;

/// Gives the lines about the store's process and machine, which a core cannot know.
pub struct HostLines(pub Box<dyn Fn() -> LocalBoxFuture<'static, Vec<String>>>);

/// A core's time on a processor and in the run queue, since the first question.
#[derive(Default)]
pub(crate) struct Counters {
    meter: RefCell<Option<UsageMeter>>,
    running: Cell<Duration>,
    runnable: Cell<Duration>,
    host: OnceCell<HostLines>,
}

impl Counters {
    /// Adds the host's lines to this core's statistics from now on.
    pub(crate) fn set_host(&self, host: HostLines) {
        self.host.get_or_init(|| host);
    }
}

/// The lines of the cores that answer within a second, and those of the host.
pub(crate) async fn lines(services: &CoreServices) -> Vec<String> {
    let mut lines: Vec<_> = services.core.ask_cores(line).await.into_iter().flatten().collect();
    // The host comes last, so that it reports every pause that the cores' times include.
    if let Some(HostLines(ask)) = services.counters.host.get() {
        lines.extend(
            services.core.timer().until(now() + ANSWER_MAX, ask()).await.unwrap_or_default(),
        );
    }
    lines
}

fn line(services: &CoreServices) -> String {
    let core = &services.core;
    let (metrics, engine) = (core.metrics(), core.engine());
    let Counters { meter, running, runnable, .. } = &services.counters;
    let usage = meter.borrow_mut().get_or_insert_with(UsageMeter::begin).read(0);
    running.update(|time| time + usage.processor);
    runnable.update(|time| time + usage.busy.saturating_sub(usage.processor));
    let ((syncs, syncing), reads) = (engine.log().disk_times(), engine.cache().disk_times());
    let (for_flushes, for_compaction) = engine.slowed_times();

    let mut line = format!("counters.{}", core.id());
    for (name, count) in [
        ("calls", metrics.call_count()),
        ("elections", core.regions().roster().elections_won.get()),
        ("splits", engine.statistics().splits),
    ] {
        let _ = write!(line, " {name}={count}");
    }
    for (name, time) in [
        ("running", running.get()),
        ("runnable", runnable.get()),
        ("syncing", syncing),
        ("slowed", for_flushes + for_compaction),
    ] {
        let _ = write!(line, " {name}_us={}", time.as_micros());
    }
    let disk = [("sync", syncs.count, syncs.sum), ("disk_read", reads.count, reads.sum)];
    for (name, count, sum) in metrics.stage_totals().chain(disk) {
        let _ = write!(line, " {name}={count} {name}_us={}", sum.as_micros());
    }
    line
}
