//! The events of the workloads. Each is a function of its number, so every engine sees the same ones.

/// The number of keys, unless a workload or `--keys` sets another.
pub const KEYS: u64 = 1_000_000;
/// The number of keys in sliding windows.
pub const FEW_KEYS: u64 = 10_000;
/// The number of string keys, and of keys that are ranked.
pub const SOME_KEYS: u64 = 100_000;
/// The number of events that share a millisecond of event time.
pub const EVENTS_PER_MS: u64 = 200;
/// The length of tumbling and sliding windows.
pub const WINDOW_MS: u64 = 10_000;
/// The distance between sliding windows.
pub const SLIDE_MS: u64 = 2_000;
/// The silence that ends a session.
pub const GAP_MS: u64 = 5_000;
/// The greatest distance between partners of the interval join, unless `--within` sets another.
pub const WITHIN_MS: u64 = 10;
/// The length of the window join's windows.
pub const JOIN_WINDOW_MS: u64 = 1_000;
/// The number of keys that a ranking retains.
pub const TOP: usize = 10;

/// Applies the finaliser of splitmix64.
#[inline]
pub fn mix(x: u64) -> u64 {
    let z = x.wrapping_add(0x9E37_79B9_7F4A_7C15);
    let z = (z ^ (z >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    let z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    z ^ (z >> 31)
}

/// Returns the event time in milliseconds.
#[inline]
pub fn time(number: u64) -> u64 {
    number / EVENTS_PER_MS
}

/// Returns a random key below `keys`, and a value.
#[inline]
pub fn keyed(number: u64, keys: u64) -> (u64, u64) {
    let random = mix(number);
    (random % keys, (random >> 32) % 1000)
}

/// Returns one of [`FEW_KEYS`] keys. The first key has a twentieth of the events.
#[inline]
pub fn skewed(number: u64) -> u64 {
    (mix(number) % 100_000).pow(3) / (100_000_u64.pow(3) / FEW_KEYS)
}

/// Returns a random string key, and a value.
#[inline]
pub fn named(number: u64, keys: u64) -> (String, u64) {
    let (key, value) = keyed(number, keys);
    (format!("customer-{key}"), value)
}

/// Returns the key and value of a join's event. Even numbers are on the left; the next number is the only partner.
#[inline]
pub fn paired(number: u64) -> (u64, u64) {
    let key = number / 2;
    (key, mix(key ^ (number % 2)) % 1000)
}

/// Returns an auction and a price.
#[inline]
pub fn bid(number: u64) -> (u64, u64) {
    let random = mix(number);
    (random % 100_000, (random >> 20) % 10_000_000)
}
