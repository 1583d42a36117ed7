//! Seeded random numbers. Each component has its own stream, so changing one component does not affect the others.

/// A splitmix64 stream.
#[derive(Debug, Clone)]
pub struct RandomStream(u64);

impl RandomStream {
    /// Derives a component's stream from the run's seed.
    pub fn new(seed: u64, component: &str) -> Self {
        // FNV-1a spreads the component's name over the seed.
        let name = component
            .bytes()
            .fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3));
        let mut stream = Self(seed ^ name);
        stream.number();
        stream
    }

    pub fn number(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// Returns a number below `bound`, which must not be 0.
    pub fn below(&mut self, bound: u64) -> u64 {
        assert!(bound > 0, "there is no number below 0");
        self.number() % bound
    }

    /// Picks a random item, or `None` from an empty slice.
    pub fn pick<'a, T>(&mut self, items: &'a [T]) -> Option<&'a T> {
        let count = u64::try_from(items.len()).unwrap_or(u64::MAX);
        if count == 0 { None } else { items.get(usize::try_from(self.below(count)).unwrap_or(0)) }
    }

    pub fn shuffled<T: Clone>(&mut self, items: &[T]) -> Vec<T> {
        let mut items = items.to_vec();
        items.sort_by_cached_key(|_| self.number());
        items
    }

    /// Returns a number in `[0, 1)`.
    pub fn unit(&mut self) -> f64 {
        (self.number() >> 11) as f64 / (1_u64 << 53) as f64
    }

    /// Returns a pause between faults: 1 to 12 seconds in milliseconds, biased towards short pauses.
    pub fn pause_ms(&mut self) -> u64 {
        // Half of the pauses are below two seconds, half of the rest below three, and so on.
        let halvings = u64::from(self.number().trailing_ones()).min(10);
        1_000 + halvings * 1_000 + self.below(1_000)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn random_numbers_depend_on_seed_and_component_name() {
        let numbers = |seed, component| -> Vec<u64> {
            let mut stream = RandomStream::new(seed, component);
            (0..4).map(|_| stream.number()).collect()
        };
        assert_eq!(numbers(1, "schedule"), numbers(1, "schedule"));
        assert_ne!(numbers(1, "schedule"), numbers(2, "schedule"));
        assert_ne!(numbers(1, "schedule"), numbers(1, "workload"));
    }

    #[test]
    fn choice_from_an_empty_list_is_none() {
        assert_eq!(RandomStream::new(0, "x").pick::<u8>(&[]), None);
        assert_eq!(RandomStream::new(0, "x").pick(&[7]), Some(&7));
    }
}
