//! Compare-and-swap.
//!
//! Its answer has the key's previous value, so a short call can have a large answer. A swap that
//! fails changes nothing: it is a read. So if the value is large and not the expected one, the call
//! is answered as a read, which waits for budget in its connection. No entry's outcome carries such
//! a value.

use crate::frontend::raw::RawCalls;
use crate::reads::disk_reads::{Execution, SMALL_ANSWER_BYTES_MAX};
use crate::records::command::CompareAndSwap;
use crate::replica::{Basis, LARGE_MISMATCH, Peer, Proposal, ReadValue};
use bytes::Bytes;
use pinion_capnp::{RawAnswer, RawReply};
use pinion_runtime::Instant;
use pinion_types::Refusal;
use std::rc::Rc;

/// How often a call is tried whose key changes between its read and its entry. After that the
/// caller is told that the store is busy.
const ATTEMPTS_MAX: usize = 3;

impl RawCalls {
    /// Executes a compare-and-swap whose key was checked against `basis`.
    pub(super) async fn compare_and_swap(
        &self,
        peer: &Rc<Peer>,
        basis: Basis,
        command: CompareAndSwap,
        execution: &Execution,
        deadline: Option<Instant>,
    ) -> RawAnswer {
        for _ in 0..ATTEMPTS_MAX {
            // When the entry is applied, its key is in memory. If it can't be read, no entry may
            // depend on it.
            if self.large_mismatch(peer, &command, execution).await?.is_some() {
                self.reads.wait_until_readable(peer).await?;
                let present = self.large_mismatch(peer, &command, execution).await?;
                if peer.region().epoch.version != basis.epoch.version {
                    return Err(peer.epoch_not_match());
                }
                if let Some(present) = present {
                    execution.check_value(present.len())?;
                    let previous = Some(Bytes::copy_from_slice(&present));
                    return Ok(RawReply::Swap { swapped: false, previous });
                }
            }
            match self
                .proposer
                .propose_before(deadline, peer, basis, Proposal::CompareAndSwap(command.clone()))
                .await
            {
                Err(refusal) if refusal == LARGE_MISMATCH => {}
                answer => return answer,
            }
        }
        Err(LARGE_MISMATCH)
    }

    /// The key's value, if it is large and not the expected one.
    async fn large_mismatch(
        &self,
        peer: &Rc<Peer>,
        command: &CompareAndSwap,
        execution: &Execution,
    ) -> Result<Option<ReadValue>, Refusal> {
        let present = self.get(peer, command.family, &command.key, false, execution).await?;
        Ok(present.filter(|present| {
            present.len() > SMALL_ANSWER_BYTES_MAX && command.expected.as_deref() != Some(present)
        }))
    }
}
