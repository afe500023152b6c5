//! Raw calls that run in a task: those of regions on other cores, and those that read from disk.
//! Their answers need budget in the connection.

use super::{Moved, answer_bytes};
use crate::core::RETRY_AFTER;
use crate::core::mailbox::NoAnswer;
use crate::frontend::calls::INITIAL_BUDGET_BYTES;
use crate::frontend::calls::raw_requests::request_bytes;
use crate::frontend::raw::RawCalls;
use crate::reads::disk_reads::{Execution, SMALL_ANSWER_BYTES_MAX};
use pinion_capnp::{RawAnswer, RawCall, RawRequest};
use pinion_capnp_server::CallContext;
use pinion_types::{CoreId, Refusal, RegionId};

/// The message in which the core of a region answers a call.
enum RawTaskAnswer {
    Answer(Result<RawAnswer, Moved>),
    /// The answer is not sent, because the connection has no budget for so many bytes yet.
    TooLarge(usize),
}

/// Lets a core execute a call in a task. Only that core learns the size of the answer. A large
/// answer is read again when the connection has budget for it.
pub(super) async fn execute(
    raw: &RawCalls,
    core: CoreId,
    region: RegionId,
    request: &RawRequest,
    call_context: &CallContext,
) -> Result<Result<RawAnswer, Moved>, Refusal> {
    let is_write = request.call.is_write();
    let (mut spare, charged) = match &request.call {
        // The connection was charged when the scan came. Its one last pair may be larger.
        RawCall::Scan(scan) | RawCall::ScanWithTtls(scan) => (None, scan.bytes_max),
        RawCall::Put { .. } | RawCall::Delete { .. } | RawCall::DeleteRange { .. } => (None, 0),
        _ => (call_context.budget().try_take_spare(INITIAL_BUDGET_BYTES), 0),
    };
    let budget_bytes =
        if spare.is_some() { INITIAL_BUDGET_BYTES } else { charged + SMALL_ANSWER_BYTES_MAX };
    let mut bytes_max = budget_bytes.min(call_context.answer_limit().unwrap_or(usize::MAX));
    // The other core admits a write too. Otherwise only the number of cores would bound the writes
    // that wait there.
    let needs_admission = is_write && core != raw.core.id();
    let mut taken = None;
    loop {
        let request = request.clone();
        let sent = raw.core.call(core, async move |raw: RawCalls| {
            let _under_way = raw.calls.enter();
            let admitted =
                needs_admission.then(|| raw.core.admission().admit(request_bytes(&request.call)));
            if matches!(admitted, Some(None)) {
                return RawTaskAnswer::Answer(Ok(Err(Refusal::ServerBusy {
                    retry_after: RETRY_AFTER,
                })));
            }
            // A canceled call frees its budget in the connection, but this task keeps the answer
            // until the write is done. So the core bounds such answers too.
            let mut _held = None;
            if is_write && bytes_max > INITIAL_BUDGET_BYTES {
                _held = Some(raw.reads.budgets().hold_answer(bytes_max).await);
            }
            let execution = Execution::in_task(request.deadline, bytes_max);
            let answer = raw.execute_for(region, &request, &execution).await;
            match execution.given_up().unwrap_or_else(|| answer.as_ref().map_or(0, answer_bytes)) {
                bytes if bytes > bytes_max => RawTaskAnswer::TooLarge(bytes),
                _ => RawTaskAnswer::Answer(answer),
            }
        });
        // `shuttingDown` means that nothing was done. A core that has stopped may have proposed
        // the write.
        let refusal = if is_write { NoAnswer::for_write } else { NoAnswer::for_read };
        match sent.await.map_err(refusal)? {
            RawTaskAnswer::Answer(answer) => return Ok(answer),
            RawTaskAnswer::TooLarge(bytes) => {
                call_context.check_answer(bytes)?;
                drop((spare.take(), taken.take()));
                taken = Some(call_context.budget().take_for_ready(bytes).await);
                bytes_max = bytes;
            }
        }
    }
}
