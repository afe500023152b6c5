//! glommio's timers.

use std::time::Duration;

/// Waits at least `duration`.
pub(crate) async fn sleep(duration: Duration) {
    glommio::timer::sleep(duration).await;
}
