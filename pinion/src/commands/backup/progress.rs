//! The progress bar of a backup or a restore. It is on standard error, if that is a terminal.

use anyhow::Context as _;
use indicatif::{HumanBytes, ProgressBar, ProgressDrawTarget, ProgressStyle};
use pinion_backup::Event;
use pinion_console::failure::warn;
use pinion_console::text::printable;
use std::cell::Cell;

pub(super) struct Progress {
    bar: ProgressBar,
    read_bytes: Cell<u64>,
}

impl Progress {
    /// `{msg}` in the template stands for the bytes that a backup has read.
    pub(super) fn new(template: &str) -> anyhow::Result<Self> {
        let style = ProgressStyle::with_template(template).context("cannot draw a progress bar")?;
        let bar = ProgressBar::with_draw_target(None, ProgressDrawTarget::stderr());
        Ok(Self { bar: bar.with_style(style), read_bytes: Cell::new(0) })
    }

    pub(super) fn show(&self, event: Event) {
        match event {
            Event::Planned(steps) => {
                self.bar.set_length(steps);
                self.bar.set_position(0);
            }
            Event::Advanced(steps) => self.bar.inc(steps),
            Event::Read(bytes) => {
                self.read_bytes.update(|before| before + bytes);
                self.bar.set_message(format!("{} read", HumanBytes(self.read_bytes.get())));
            }
            Event::Notice(text) => self.bar.suspend(|| warn(printable(text.as_bytes()))),
            _ => {}
        }
    }

    /// Removes the bar. Returns whether the work had begun.
    pub(super) fn end(self) -> bool {
        self.bar.finish_and_clear();
        self.bar.length().is_some()
    }
}
