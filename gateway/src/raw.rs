//! Forwarding a raw call.

use crate::client::NO_WAY;
use crate::{Gateway, refusal};
use futures_util::future::LocalBoxFuture;
use pinion_capnp::raw::RegionOperations;
use pinion_capnp::{OperationResult, RawAnswer, RawCall, RawReply, RawRequest, Refusal, Results};
use pinion_client::Error;
use pinion_runtime::now;
use pinion_shard::Shard;
use std::time::Duration;

pub(crate) fn start(
    gateway: Gateway,
    shard: Shard,
    request: RawRequest,
) -> LocalBoxFuture<'static, RawAnswer> {
    Box::pin(forward(gateway, shard, request))
}

async fn forward(gateway: Gateway, shard: Shard, request: RawRequest) -> RawAnswer {
    if let RawCall::Batch { operations, .. } = &request.call {
        let bytes = operations.iter().map(RegionOperations::message_bytes_of).sum();
        refusal::check_size(bytes, gateway.message_bytes_max)?;
    }
    let cluster = gateway.client.get(&shard, request.deadline).await?;
    drop(shard);
    let is_write = request.call.is_write();
    let cluster = match request.deadline.map(|deadline| deadline.since(now())) {
        None => cluster,
        Some(Duration::ZERO) if is_write => return Err(NO_WAY),
        Some(Duration::ZERO) => return Err(Refusal::TimedOut),
        Some(left) => cluster.with_timeout(left),
    };
    let goes_in_steps = matches!(request.call, RawCall::DeleteRange { .. });
    match cluster.call(request.call).await {
        Ok(RawReply::Results(results)) => Ok(RawReply::Results(for_caller(results))),
        // Some regions may be done.
        Err(Error::TimedOut { .. }) if goes_in_steps => Err(Refusal::TimedOut),
        outcome => outcome.map_err(|error| refusal::of_forwarded(error, is_write)),
    }
}

/// Replaces the refusals that the caller would take for this store's.
fn for_caller(mut results: Results) -> Results {
    for index in 0..results.len() {
        if matches!(results.at(index), OperationResult::Error(it) if refusal::is_about_the_way(it))
        {
            results.set_error(index, NO_WAY);
        }
    }
    results
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_does_not_say_that_this_store_stops_when_another_does() {
        let mut results = Results::done(2);
        results.set_error(0, Refusal::ShuttingDown);
        results.set_error(1, Refusal::Undetermined);
        let expected = [&NO_WAY, &Refusal::Undetermined].map(OperationResult::Error);
        assert!(for_caller(results).iter().eq(expected));
    }
}
