//! Pauses between retries, with jitter.

use tidemill_model::backoff::Backoff;

/// Sleeps for 50 to 100 % of the delay, so that task managers do not retry in lockstep. Then doubles the delay.
pub(crate) async fn pause(backoff: &mut Backoff) {
    let delay = backoff.delay().mul_f64(0.5 + fastrand::f64() / 2.0);
    backoff.double();
    tokio::time::sleep(delay).await;
}
