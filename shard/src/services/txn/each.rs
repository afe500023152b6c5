//! The call that carries commands of many regions. Each is admitted, run and counted like a call of
//! its own, but waits for no lock: the lock's transaction may need this call's answer to end.

use crate::core::Shard;
use crate::services::route::may_issue_tickets;
use futures_util::future::{LocalBoxFuture, MaybeDone};
use pinion_capnp::TxnService as _;
use pinion_capnp::server::AnswerRoom;
use pinion_capnp::txn::{CommandResult, Commands, SharedCommand};
use pinion_runtime::{TimeSlice, boxed, now, yield_now};
use pinion_types::TxnRefusal;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;

type Running = MaybeDone<LocalBoxFuture<'static, CommandResult>>;

/// Runs the commands. Those that are much slower than the first get tickets.
pub(super) async fn run(shard: &Shard, call: Commands, room: &AnswerRoom) -> Vec<CommandResult> {
    let mut running: Vec<Running> = Vec::with_capacity(call.commands.len());
    for command in &call.commands {
        if let SharedCommand::Prewrite(prewrite) = command
            && let [mutation] = &prewrite.command.mutations[..]
        {
            shard.expect_read(&prewrite.header, &mutation.key);
        } else if let SharedCommand::ResolveLock(call) = command {
            super::cleanup::expect(shard, call);
        }
    }
    let mut slice = TimeSlice::begin(now());
    for command in call.commands {
        if slice.is_over() {
            yield_now().await;
            slice = TimeSlice::begin(now());
        }
        let mut command = MaybeDone::Future(start(shard.clone(), command));
        let _ = futures_util::poll!(&mut command);
        running.push(command);
    }
    let count = running.len();
    wait(&mut running, count.min(1)).await;
    let ended = shard.0.watch.until(now() + call.patience, wait(&mut running, count)).await;
    if ended.is_none() && !may_issue_tickets(shard, room, count) {
        wait(&mut running, count).await;
    }
    let result = |command| match command {
        MaybeDone::Done(result) => result,
        MaybeDone::Future(rest) => CommandResult::Pending(room.tickets().issue(rest)),
        MaybeDone::Gone => unreachable!("no result was taken"),
    };
    running.into_iter().map(result).collect()
}

fn start(shard: Shard, command: SharedCommand) -> LocalBoxFuture<'static, CommandResult> {
    match command {
        SharedCommand::Prewrite(mut call) => boxed(|| async move {
            let would_wait = !std::mem::take(&mut call.header.lock_wait).is_zero();
            match shard.prewrite(call).await {
                Ok(Err(TxnRefusal::Locked(_))) if would_wait => CommandResult::Skipped,
                answer => answer.map_or_else(CommandResult::Refused, CommandResult::Prewrite),
            }
        }),
        SharedCommand::ResolveLock(call) => boxed(|| async move {
            let answer = shard.resolve_lock(call).await;
            answer.map_or_else(CommandResult::Refused, CommandResult::ResolveLock)
        }),
        _ => Box::pin(std::future::ready(CommandResult::Skipped)),
    }
}

/// Runs all commands until `count` of them have their results.
async fn wait(running: &mut [Running], count: usize) {
    poll_fn(|context| {
        let polled = running.iter_mut().map(|command| Pin::new(command).poll(context));
        if polled.filter(Poll::is_ready).count() >= count { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
}
