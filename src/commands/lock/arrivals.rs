//! The signals that the holder of a lock and its guard receive, and where they come from.

use crate::commands::signals::is_ignored;
use anyhow::Context as _;
use flume::Receiver;
use rustix::process::Signal;
use signal_hook::iterator::SignalsInfo;
use signal_hook::iterator::exfiltrator::WithRawSiginfo;

/// The `si_code` of a signal that no process has sent.
const SI_KERNEL: i32 = 0x80;
/// Signals that wait for their receiver at most.
const WAITING_MAX: usize = 16;

/// A signal that has arrived.
#[derive(Clone, Copy)]
pub(super) enum Arrival {
    /// A child may have ended.
    Child,
    /// The terminal has sent it to the command too. Many programs skip their cleanup at a second.
    Typed(Signal),
    /// It is to be passed on.
    Sent(Signal),
}

/// Catches SIGCHLD, the signals that ask a process to end, and `more`.
pub(super) fn listen(more: &[Signal]) -> anyhow::Result<Receiver<Arrival>> {
    let mut caught = [&[Signal::CHILD, Signal::INT, Signal::QUIT, Signal::TERM], more].concat();
    // The command must inherit the effect of `nohup`.
    caught.extend((!is_ignored(Signal::HUP.as_raw())).then_some(Signal::HUP));
    let mut signals = SignalsInfo::<WithRawSiginfo>::new(caught.iter().map(|it| it.as_raw()))
        .context("cannot receive signals")?;
    let (sender, arrivals) = flume::bounded(WAITING_MAX);
    let receive = move || {
        signals.forever().try_for_each(|info| {
            sender.send(match Signal::from_named_raw(info.si_signo) {
                None | Some(Signal::CHILD) => Arrival::Child,
                Some(signal @ (Signal::INT | Signal::QUIT)) if info.si_code == SI_KERNEL => {
                    Arrival::Typed(signal)
                }
                Some(signal) => Arrival::Sent(signal),
            })
        })
    };
    let thread = std::thread::Builder::new().name("signals".to_owned());
    thread.spawn(receive).context("cannot receive signals")?;
    Ok(arrivals)
}

/// Waits for a signal that asks the process to end.
pub(super) async fn interruption(arrivals: &Receiver<Arrival>) -> Signal {
    loop {
        match arrivals.recv_async().await.expect("the thread lives as long as its receiver") {
            Arrival::Typed(signal) | Arrival::Sent(signal) => return signal,
            Arrival::Child => {}
        }
    }
}
