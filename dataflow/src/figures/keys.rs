//! Estimates the most frequent keys from a few samples a second.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use tidemill_model::key::Key;
use tidemill_model::status::HotKey;

use super::meter::lock;

const SAMPLES_KEPT: usize = 100;

/// With fewer samples, chance would make keys look hot.
const SAMPLES_MIN: usize = 20;

const SAMPLES_PER_TICK: u64 = 4;
const SAMPLES_PER_BATCH_MAX: usize = 32;
const KEY_CHARS_MAX: usize = 80;
const KEYS_MAX: usize = 4;
const PERMILLE_MIN: usize = 100;

/// The newest sampled keys of a subtask's output.
#[derive(Debug, Default)]
pub(crate) struct KeySamples {
    /// The mean number of records between two samples; 0 while no thread reads them.
    stride: AtomicU64,
    /// Each key's text and consumer.
    samples: Mutex<VecDeque<(String, u32)>>,
}

impl KeySamples {
    pub(crate) fn add(&self, mut key: String, consumer: u32) {
        if let Some((end, _)) = key.char_indices().nth(KEY_CHARS_MAX) {
            key.replace_range(end.., "...");
        }
        let mut samples = lock(&self.samples);
        if samples.len() == SAMPLES_KEPT {
            samples.pop_front();
        }
        samples.push_back((key, consumer));
    }

    /// Adapts the samples to the number of records that were sent during the last tick.
    pub(super) fn pace(&self, records: u64) {
        self.stride.store((records / SAMPLES_PER_TICK).max(1), Ordering::Relaxed);
    }

    pub(super) fn hottest(&self) -> Vec<HotKey> {
        let samples = lock(&self.samples);
        if samples.len() < SAMPLES_MIN {
            return Vec::new();
        }
        let mut counts: BTreeMap<&(String, u32), usize> = BTreeMap::new();
        samples.iter().for_each(|sample| *counts.entry(sample).or_default() += 1);
        let shares = counts.into_iter().map(|(sample, count)| (sample, count * 1000 / samples.len()));
        let mut shares: Vec<_> = shares.filter(|(_, permille)| *permille >= PERMILLE_MIN).collect();
        shares.sort_by_key(|(_, permille)| std::cmp::Reverse(*permille));
        let hot = |((key, subtask), permille): (&(String, u32), usize)| HotKey {
            key: key.clone(),
            subtask: *subtask,
            permille: u32::try_from(permille).unwrap_or(1000),
        };
        shares.into_iter().take(KEYS_MAX).map(hot).collect()
    }
}

/// Chooses records at random distances, so that neither batch sizes nor periodic keys bias the samples.
#[derive(Debug, Default)]
pub(crate) struct SamplingStride {
    /// Records to pass before the next sample.
    skip: u64,
    draws: u64,
}

impl SamplingStride {
    /// Calls `sample` with the positions of the records to sample in a batch of `length`.
    pub(crate) fn choose(&mut self, length: usize, samples: &KeySamples, mut sample: impl FnMut(usize)) {
        let stride = samples.stride.load(Ordering::Relaxed);
        if stride == 0 {
            return;
        }
        // A distance drawn at a high rate must not outlast that rate.
        self.skip = self.skip.min(2 * stride);
        for _ in 0..SAMPLES_PER_BATCH_MAX {
            let Some(position) = usize::try_from(self.skip).ok().filter(|position| *position < length) else { break };
            sample(position);
            self.draws += 1;
            self.skip += 1 + self.draws.key_hash().0 % (2 * stride - 1);
        }
        self.skip = self.skip.saturating_sub(length as u64);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hot_key_estimate_is_weighted_by_record_count() {
        let (samples, mut stride) = (KeySamples::default(), SamplingStride::default());
        samples.pace(400);
        for round in 0..100 {
            stride.choose(80, &samples, |_| samples.add("hot".to_owned(), 1));
            (0..20).for_each(|key| stride.choose(1, &samples, |_| samples.add(format!("{round}-{key}"), 0)));
        }
        let [HotKey { key, subtask: 1, permille: 700..=900 }] = &samples.hottest()[..] else {
            panic!("{:?}", samples.hottest());
        };
        assert_eq!(key, "hot");
    }
}
