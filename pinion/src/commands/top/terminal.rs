//! The terminal of `pinion top`. Views, keys and signals each have a thread, so a key works at once
//! even while no store answers.

use super::screen::Screen;
use anyhow::{Context as _, Result};
use pinion_console::connection::{ConnectArguments, block_on};
use pinion_console::deadline::{Deadline, LAST_OUTPUT_MAX, Termination};
use pinion_store::view::model::View;
use pinion_store::view::{History, Keys, Observer};
use ratatui::Terminal;
use ratatui::backend::TermionBackend;
use ratatui::termion::event::Key;
use ratatui::termion::input::TermRead as _;
use ratatui::termion::raw::IntoRawMode as _;
use ratatui::termion::screen::IntoAlternateScreen as _;
use signal_hook::consts::{SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGWINCH};
use signal_hook::iterator::Signals;
use std::io::{self, IsTerminal as _};
use std::sync::mpsc::{self, SyncSender};

enum ScreenEvent {
    View(Result<Box<View>>),
    Key(Key),
    Resize,
    Quit,
}

/// Whether there is a terminal to draw on and to read keys from.
pub(super) fn is_usable() -> bool {
    let is_dumb = std::env::var_os("TERM").is_some_and(|name| name == "dumb");
    io::stdin().is_terminal() && io::stdout().is_terminal() && !is_dumb
}

/// Shows the cluster until the user quits.
pub(super) fn run(connection: ConnectArguments) -> Result<()> {
    let (sender, events) = mpsc::sync_channel(1);
    start("view", &sender, move |sender| observe(connection, sender))?;
    // A cluster that cannot be reached is an ordinary error, on an untouched terminal.
    let ScreenEvent::View(first) = events.recv()? else {
        unreachable!("only views are sent so far")
    };
    let mut screen = Screen::new(*first?);

    let mut signals = Signals::new([SIGWINCH, SIGINT, SIGTERM, SIGHUP, SIGQUIT])?;
    start("signals", &sender, move |sender| {
        for signal in signals.forever() {
            if signal == SIGWINCH {
                // If the queue is full, its event causes a new picture too.
                drop(sender.try_send(ScreenEvent::Resize));
            } else {
                // The terminal may take no output.
                Deadline::after(LAST_OUTPUT_MAX, Termination::Status(0)).keep();
                return drop(sender.send(ScreenEvent::Quit));
            }
        }
    })?;
    // Dropping these restores the cursor, the screen and the mode, also after a panic.
    let output = io::stdout().into_raw_mode()?.into_alternate_screen()?;
    let mut terminal = Terminal::new(TermionBackend::new(output))?;
    start("keys", &sender, |sender| {
        let keys = io::stdin().keys().map_while(Result::ok);
        forward(keys.map(ScreenEvent::Key).chain([ScreenEvent::Quit]), sender);
    })?;
    loop {
        terminal.draw(|frame| screen.draw(frame))?;
        match events.recv()? {
            ScreenEvent::Quit | ScreenEvent::Key(Key::Char('q') | Key::Esc | Key::Ctrl('c')) => {
                return Ok(());
            }
            ScreenEvent::Key(key) => screen.press(key),
            ScreenEvent::View(view) => screen.update(view.map(|view| *view)),
            ScreenEvent::Resize => {}
        }
    }
}

/// Starts a thread that ends with the process.
fn start(
    name: &str,
    sender: &SyncSender<ScreenEvent>,
    work: impl FnOnce(&SyncSender<ScreenEvent>) + Send + 'static,
) -> Result<()> {
    let (thread, sender) = (std::thread::Builder::new().name(name.to_owned()), sender.clone());
    thread.spawn(move || work(&sender)).map(drop).context("cannot start a thread")
}

fn forward(mut events: impl Iterator<Item = ScreenEvent>, sender: &SyncSender<ScreenEvent>) {
    // The user may have quit; ignore the error.
    let _ = events.try_for_each(|event| sender.send(event));
}

fn observe(connection: ConnectArguments, sender: &SyncSender<ScreenEvent>) {
    let views = sender.clone();
    let observed = block_on(async move {
        let mut observer = Observer::new(connection.open().await?, Keys::Shown).await?;
        let mut history = History::default();
        while views.send(ScreenEvent::View(observer.next(&mut history).await.map(Box::new))).is_ok()
        {
        }
        Ok(())
    });
    forward(observed.err().into_iter().map(|error| ScreenEvent::View(Err(error))), sender);
}
