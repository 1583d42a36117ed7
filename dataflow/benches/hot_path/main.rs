//! The micro-benchmarks of the hot path: chains, exchanges, keyed state, windows, and the codec.
//!
//! All times are CPU times, which limits noise from other processes. Job benchmarks keep one real job running across
//! measurements. Its source is unbounded, and its sink blocks between measurements.

mod chain;
mod codec;
mod cpu;
mod exchange;
mod job;
mod meter;
mod state;
mod window;

use std::time::Duration;

use criterion::Criterion;

fn main() {
    // Short runs suffice, because each iteration handles many records.
    let criterion = Criterion::default()
        .sample_size(10)
        .warm_up_time(Duration::from_millis(300))
        .measurement_time(Duration::from_secs(1));
    let mut criterion = criterion.configure_from_args();
    chain::benches(&mut criterion);
    exchange::benches(&mut criterion);
    state::benches(&mut criterion);
    window::benches(&mut criterion);
    codec::benches(&mut criterion);
    criterion.final_summary();
}

/// Returns a pseudo-random number, using the splitmix64 finalizer.
fn mix(number: u64) -> u64 {
    let mixed = number.wrapping_add(0x9E37_79B9_7F4A_7C15);
    let mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    mixed ^ (mixed >> 31)
}
