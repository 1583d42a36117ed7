//! Degraded links: when a packet arrives, if at all.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::clock::nanos;
use crate::seed::RandomStream;

/// Backlog above which a slow link drops packets.
const QUEUE: Duration = Duration::from_millis(500);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LinkImpairment {
    Delay(Duration),
    Loss { per_cent: u64 },
    Slow { bytes_per_second: u64 },
}

/// One direction of a degraded link.
pub(super) struct TrafficShaper {
    shape: LinkImpairment,
    /// Time at which a slow link has sent its backlog.
    free_at: u64,
    chance: RandomStream,
    /// Number of delayed and dropped packets.
    affected: Arc<AtomicU64>,
}

impl TrafficShaper {
    pub(super) fn new(shape: LinkImpairment, direction: &str, affected: &Arc<AtomicU64>) -> Self {
        Self { shape, free_at: 0, chance: RandomStream::new(0, direction), affected: affected.clone() }
    }

    /// Returns the arrival time of a packet sent at `now`, or `None` if it is lost.
    pub(super) fn arrival(&mut self, now: u64, bytes: usize) -> Option<u64> {
        let arrival = match self.shape {
            LinkImpairment::Delay(delay) => Some(now + nanos(delay)),
            LinkImpairment::Loss { per_cent } => (self.chance.below(100) >= per_cent).then_some(now),
            LinkImpairment::Slow { .. } if self.free_at > now + nanos(QUEUE) => None,
            LinkImpairment::Slow { bytes_per_second } => {
                self.free_at = self.free_at.max(now) + bytes as u64 * 1_000_000_000 / bytes_per_second.max(1);
                Some(self.free_at)
            }
        };
        self.affected.fetch_add(u64::from(arrival != Some(now)), Ordering::Relaxed);
        arrival
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn arrivals(shape: LinkImpairment, packets: usize) -> (Vec<Option<u64>>, u64) {
        let affected = Arc::default();
        let mut shaper = TrafficShaper::new(shape, "out", &affected);
        let arrivals = (0..packets).map(|_| shaper.arrival(0, 1_000).map(|at| at / 1_000_000)).collect();
        (arrivals, affected.load(Ordering::Relaxed))
    }

    #[test]
    fn a_slow_link_queues_and_then_drops() {
        let expected = vec![Some(250), Some(500), Some(750), None];
        assert_eq!(arrivals(LinkImpairment::Slow { bytes_per_second: 4_000 }, 4), (expected, 4));
    }

    #[test]
    fn delayed_packets_do_not_wait_for_each_other() {
        assert_eq!(arrivals(LinkImpairment::Delay(Duration::from_millis(30)), 2), (vec![Some(30); 2], 2));
    }

    #[test]
    fn lossy_link_drops_the_configured_share_of_packets() {
        let (arrivals, affected) = arrivals(LinkImpairment::Loss { per_cent: 20 }, 1_000);
        assert_eq!(arrivals.iter().filter(|arrival| arrival.is_none()).count() as u64, affected);
        assert!((150..250).contains(&affected), "{affected}");
    }
}
