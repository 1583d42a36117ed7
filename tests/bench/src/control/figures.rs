//! Summary statistics of repeated measurements.

use std::fmt;

/// Samples of one measurement, such as milliseconds or operations per second.
#[derive(Debug, Clone, Default)]
pub struct SortedSamples {
    sorted: Vec<f64>,
}

impl SortedSamples {
    pub fn add(&mut self, value: f64) {
        let place = self.sorted.partition_point(|known| *known < value);
        self.sorted.insert(place, value);
    }

    /// Returns the quantile for a `share` from 0 to 1, or NaN without samples.
    pub fn quantile(&self, share: f64) -> f64 {
        #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "a place in the list")]
        let place = (share * self.sorted.len() as f64) as usize;
        self.sorted.get(place.min(self.sorted.len().saturating_sub(1))).copied().unwrap_or(f64::NAN)
    }

    pub fn median(&self) -> f64 {
        self.quantile(0.5)
    }

    pub fn count(&self) -> usize {
        self.sorted.len()
    }
}

impl fmt::Display for SortedSamples {
    /// Formats as `median (min-max)`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let digits = if self.median() < 100.0 { 2 } else { 0 };
        let [median, least, most] = [self.median(), self.quantile(0.0), self.quantile(1.0)];
        write!(f, "{median:.digits$} ({least:.digits$}-{most:.digits$})")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_median_lies_between_the_extremes() {
        let mut figures = SortedSamples::default();
        for value in [250.0, 120.0, 900.0, 130.0, 131.0] {
            figures.add(value);
        }
        assert_eq!(figures.to_string(), "131 (120-900)");
        assert_eq!((figures.count(), figures.quantile(0.99)), (5, 900.0));
    }
}
