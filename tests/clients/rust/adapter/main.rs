//! Plays the requests of the suite with the Rust client. ../../README.md describes them.

mod notices;
mod requests;
mod session_locks;
mod words;

use futures_channel::mpsc;
use futures_util::StreamExt as _;
use futures_util::future::{AbortHandle, abortable};
use pinion_client::{Error, ErrorKind, security};
use requests::{Adapter, Ended};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

/// The requests under way, by their ids.
type Running = Rc<RefCell<BTreeMap<String, AbortHandle>>>;

fn main() -> anyhow::Result<()> {
    notices::listen();
    let (sender, lines) = mpsc::unbounded();
    std::thread::Builder::new().spawn(move || {
        let mut input = std::io::stdin().lines().map_while(Result::ok);
        input.try_for_each(|line| sender.unbounded_send(line))
    })?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build()?;
    tokio::task::LocalSet::new().block_on(&runtime, serve(lines));
    Ok(())
}

async fn serve(mut lines: mpsc::UnboundedReceiver<String>) {
    let adapter = Rc::new(Adapter::default());
    let running = Running::default();
    while let Some(line) = lines.next().await {
        let (id, request) = line.split_once(' ').expect("an id and a request");
        match request.strip_prefix("cancel ") {
            Some(other) => {
                running.borrow().get(other).map(AbortHandle::abort);
                println!("{id} ok");
            }
            None => start(adapter.clone(), running.clone(), id.to_owned(), request.to_owned()),
        }
    }
}

fn start(adapter: Rc<Adapter>, running: Running, id: String, request: String) {
    let (playing, handle) = abortable(async move { adapter.play(&request).await });
    running.borrow_mut().insert(id.clone(), handle);
    tokio::task::spawn_local(async move {
        let answer = playing.await.unwrap_or_else(|_| Err(Ended::Cancelled.into()));
        running.borrow_mut().remove(&id);
        match answer {
            Ok(words) if words.is_empty() => println!("{id} ok"),
            Ok(words) => println!("{id} ok {}", words.join(" ")),
            Err(error) => {
                println!("{id} error {} {}", class(&error), error.to_string().replace('\n', " "));
            }
        }
    });
}

fn class(error: &anyhow::Error) -> &'static str {
    match (error.downcast_ref::<Error>(), error.downcast_ref::<Ended>()) {
        (Some(error), _) => class_of_kind(error.kind()),
        (_, Some(Ended::Cancelled)) => "cancelled",
        (_, Some(Ended::Abandoned)) => "abandoned",
        (_, Some(Ended::Inexpressible)) => "invalid",
        _ if error.is::<security::Error>() => "tls",
        _ => "untyped",
    }
}

fn class_of_kind(kind: ErrorKind) -> &'static str {
    match kind {
        ErrorKind::Undetermined => "undetermined",
        ErrorKind::PermissionDenied => "denied",
        ErrorKind::Cancelled => "cancelled",
        ErrorKind::Tls => "tls",
        ErrorKind::InvalidArgument | ErrorKind::TooLarge | ErrorKind::SeveralRegions => "invalid",
        ErrorKind::ConditionFailed => "condition",
        ErrorKind::LeaseEnded | ErrorKind::LeaseForeign => "lease",
        ErrorKind::Conflict => "conflict",
        ErrorKind::WatchLost => "watch-lost",
        ErrorKind::Unavailable | ErrorKind::TimedOut => "unavailable",
        _ => "failed",
    }
}
