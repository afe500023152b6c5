//! The time by which a cluster's raw keys expire. Exports and imports never use their machine's
//! wall clock, which may be wrong.

use pinion_client::{Cluster, Error};

/// Returns the cluster's time, in milliseconds since the Unix epoch.
///
/// That is the median of the stores' clocks. Timestamps differ from it for a while after a long
/// downtime or a step of the clocks, so they serve only a user who may not read the clocks.
pub(crate) async fn now_ms(client: &Cluster) -> Result<u64, Error> {
    match client.timestamp_oracle().await {
        Ok(oracle) => {
            let offsets = oracle.clocks.iter().map(|clock| clock.ahead_ms).collect();
            Ok(oracle.now_ms.saturating_add_signed(median(offsets)))
        }
        Err(Error::Denied(_)) => Ok(client.timestamp().await?.physical_ms()),
        Err(error) => Err(error),
    }
}

/// The median of the clocks' offsets from the oracle. The oracle breaks a tie.
fn median(mut offsets: Vec<i64>) -> i64 {
    if offsets.len().is_multiple_of(2) {
        offsets.push(0);
    }
    offsets.sort_unstable();
    offsets[offsets.len() / 2]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_wrong_clock_does_not_move_the_time() {
        const DAY_MS: i64 = 86_400_000;
        assert_eq!(median(vec![DAY_MS, -3, 2]), 2);
        assert_eq!(median(vec![-DAY_MS, 2]), 0);
        assert_eq!(median(vec![DAY_MS]), DAY_MS);
        assert_eq!(median(Vec::new()), 0);
    }
}
