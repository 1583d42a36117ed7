//! Splits batches into pieces so that slow tasks stay responsive.

use std::time::Duration;

/// Target duration of a piece. An unaligned checkpoint waits for the current piece.
const PIECE: Duration = Duration::from_millis(5);

/// Piece size, adapted to the duration of the last piece.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AdaptiveChunkSize {
    records: usize,
}

impl Default for AdaptiveChunkSize {
    fn default() -> Self {
        Self { records: 128 }
    }
}

impl AdaptiveChunkSize {
    /// Returns the record limit of the next piece.
    #[must_use]
    pub fn records(&self) -> usize {
        self.records
    }

    /// Updates the limit after processing `records` in `time`.
    pub fn took(&mut self, records: usize, time: Duration) {
        let wanted =
            PIECE.as_nanos().saturating_mul(u128::try_from(records).unwrap_or(u128::MAX)) / time.as_nanos().max(1);
        self.records = usize::try_from(wanted).unwrap_or(usize::MAX).max(1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chunk_size_adapts_to_processing_time() {
        let mut pieces = AdaptiveChunkSize::default();
        assert!(pieces.records() < 1024);
        pieces.took(1024, Duration::from_micros(20));
        assert!(pieces.records() > 1024);
        pieces.took(1024, Duration::from_millis(1024));
        assert_eq!(pieces.records(), 5);
        pieces.took(5, Duration::from_secs(60));
        assert_eq!(pieces.records(), 1);
        pieces.took(1, Duration::ZERO);
        assert!(pieces.records() > 1024);
    }
}
