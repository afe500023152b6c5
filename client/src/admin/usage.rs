//! Estimates of how much ranges of keys hold.

use super::AdminClient;
use crate::call::Retry;
use crate::routing::{Failure, Pause};
use crate::{ClientError, Error, Refusal};
use pinion_capnp::admin::{AskUsage, Usage, UsageReport};
use pinion_runtime::{Instant, compiled_once};
use pinion_security::{Prefixes, Quota};
use std::ops::Range;

/// A quota's size is so many samples of its live bytes. Too few: the estimate errs by much if most
/// bytes are waste. Too many: it reads many blocks.
const SAMPLES_IN_QUOTA: u64 = 128;
/// A prefix far above its quota has larger samples, so that it does not delay the other verdicts.
const SAMPLES_MAX: u64 = 8 * SAMPLES_IN_QUOTA;

impl AdminClient<'_> {
    /// About how many bytes and keys one replica of each range `[start, end)` holds, raw and
    /// transactional keys together.
    pub(crate) async fn estimate(
        &self,
        ranges: &[(Vec<u8>, Vec<u8>)],
    ) -> Result<Vec<Usage>, Error> {
        let ranges = ranges.iter().map(|(start, end)| start.clone()..end.clone()).collect();
        Ok(self.usage_report(ranges, 0).await?.ranges)
    }

    /// The same for the keys with each prefix.
    pub(crate) async fn estimate_prefixes(
        &self,
        prefixes: &[Vec<u8>],
    ) -> Result<Vec<Usage>, Error> {
        let range = |prefix: &Vec<u8>| prefix.clone()..Prefixes::end_of(prefix).unwrap_or_default();
        Ok(self.usage_report(prefixes.iter().map(range).collect(), 0).await?.ranges)
    }

    /// Asks for any number of ranges, in as many calls as they need.
    #[compiled_once(?Send)]
    async fn ask_usage(&self, asked: AskUsage) -> Result<UsageReport, Error> {
        let mut ranges = asked.ranges;
        let mut all = UsageReport::default();
        while !ranges.is_empty() {
            let mut bytes = 0;
            let fitting = ranges.iter().take(AskUsage::RANGES_MAX as usize).take_while(|range| {
                bytes += range.start.len() + range.end.len();
                bytes <= AskUsage::BYTES_MAX
            });
            let rest = ranges.split_off(fitting.count().max(1));
            let call = AskUsage { ranges, ..asked };
            let make_try = async |retry: &Retry| {
                self.try_usage(&call, retry.deadline).await.map_err(failure_of)
            };
            let mut report = self.calls.retry().run(make_try).await?;
            all.ranges.append(&mut report.ranges);
            all.samples.append(&mut report.samples);
            if all.missing.is_empty() {
                all = UsageReport { ranges: all.ranges, samples: all.samples, ..report };
            }
            ranges = rest;
        }
        Ok(all)
    }

    async fn try_usage(
        &self,
        call: &AskUsage,
        deadline: Instant,
    ) -> Result<UsageReport, ClientError> {
        let connection = self.router.store_connection(self.store_for_usage().await?).await?;
        let answer = self.router.timer().until(deadline, connection.ask(call)).await;
        let report = answer.unwrap_or(Err(ClientError::TimedOut(self.calls.timeout())))?;
        match report.ranges.len() == call.ranges.len() {
            true => Ok(report),
            false => Err(ClientError::Protocol("the estimates are not those of the call".into())),
        }
    }

    /// The estimates, with what is missing from them, and a sample for each `sample_bytes`.
    pub(crate) async fn usage_report(
        &self,
        ranges: Vec<Range<Vec<u8>>>,
        sample_bytes: u64,
    ) -> Result<UsageReport, Error> {
        self.ask_usage(AskUsage { ranges, sample_bytes, ..AskUsage::default() }).await
    }

    /// The estimate of a quota's prefix without what a compaction could remove now. With that, the
    /// prefix takes `bytes`.
    pub(crate) async fn estimate_live(&self, quota: &Quota, bytes: u64) -> Result<Usage, Error> {
        let end = Prefixes::end_of(&quota.prefix).unwrap_or_default();
        let ranges = std::iter::once(quota.prefix.clone()..end).collect();
        let waste_sample_bytes =
            quota.bytes_max.div_ceil(SAMPLES_IN_QUOTA).max(bytes / SAMPLES_MAX);
        let asked = AskUsage { ranges, waste_sample_bytes, ..AskUsage::default() };
        Ok(self.ask_usage(asked).await?.ranges.remove(0))
    }
}

pub(super) fn failure_of(error: ClientError) -> Failure {
    match error {
        ClientError::Refused(
            Refusal::ServerBusy { retry_after } | Refusal::RateLimited { retry_after },
        ) => Failure::Again(error, Pause::AtLeast(retry_after)),
        ClientError::Refused(Refusal::ShuttingDown)
        | ClientError::StoppedDuringCall
        | ClientError::Closed(_)
        | ClientError::Io(_)
        | ClientError::TimedOut(_)
        | ClientError::Overloaded(_)
        | ClientError::RightsChanged
        | ClientError::TooManyCalls(_) => Failure::Again(error, Pause::Growing),
        other => Failure::Final(Error::from_sent(other, false)),
    }
}
