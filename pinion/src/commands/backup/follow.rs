//! `pinion backup follow`: keeps a cluster's commits until a signal stops it.

use super::{destination, failure};
use crate::cli::backup::FollowArguments;
use pinion_backup::{Dates, Error, Event, FollowOptions};
use pinion_console::connection::ConnectArguments;
use pinion_console::failure::warn_promptly;
use pinion_console::printer::{Output, json_line, line};
use pinion_console::signals::Signals;
use pinion_console::text::printable;
use serde_json::json;
use signal_hook::consts::{SIGINT, SIGTERM};
use std::time::Duration;

/// When a signal ends a follower that is stuck. One that only waits gives up earlier by itself.
const STOP_MAX: Duration = Duration::from_secs(40);

pub(super) async fn run(
    connection: &ConnectArguments,
    arguments: &FollowArguments,
) -> anyhow::Result<()> {
    let destination = destination::for_following(&arguments.destination)?;
    let cluster = connection.open_with(arguments.priority).await?;
    let options = FollowOptions::default().every(arguments.every).hold(arguments.hold);
    let signals = Signals::catch_for(&[SIGINT, SIGTERM], STOP_MAX)?;
    let stop = async { signals.cancel(std::future::pending::<()>()).await.unwrap_or_default() };
    let show = |event| {
        if let Event::Notice(text) = event {
            warn_promptly(printable(text.as_bytes()));
        }
    };
    let kept = pinion_backup::follow(&cluster, &destination, options, &show, stop).await;
    let kept = kept.map_err(|error| match error {
        Error::Storage { .. } | Error::Cluster(_) => {
            failure(&error, "the same command resumes after the last file")
        }
        Error::Format { .. } => {
            failure(&error, "if the file is damaged, move it away, start again, and make a backup")
        }
        _ => failure(&error, ""),
    })?;
    match connection.output {
        Output::Json => json_line(&json!({"ts": kept.0, "ts_string": kept.to_string()})),
        Output::Plain => {
            let until = Dates::for_messages(&destination).await.text(kept);
            line(format!("kept the changes until {until}").as_bytes())
        }
    }
}
