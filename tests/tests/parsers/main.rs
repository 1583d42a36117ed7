//! Checks each parser's properties on seeded mutations of valid input. `make verify-all PARTS=fuzz` searches further.

mod targets;

use fastrand::Rng;
use targets::TARGETS;

const CASES: u64 = 5000;

const SPECIAL: [&str; 12] = ["\"", ",", ";", "\n", "\r", "=", " ", "\0", "-", "é", "\u{feff}", "99999999999999999999"];

fn mutate(random: &mut Rng, input: &mut Vec<u8>) {
    let start = random.usize(..=input.len());
    let end = (start + random.usize(..3)).min(input.len());
    let replacement: Vec<u8> = match random.u8(..5) {
        0 => return input.truncate(start),
        1 => SPECIAL[random.usize(..SPECIAL.len())].into(),
        2 => input[random.usize(..=start)..start].to_vec(),
        3 => vec![0xff; end - start],
        _ => (start..end).map(|_| random.u8(..)).collect(),
    };
    input.splice(start..end, replacement);
}

#[test]
fn parsers_keep_their_invariants_on_fuzzed_input() {
    for target in TARGETS {
        let seeds = (target.seeds)();
        let mut accepted: u64 = 0;
        for case in 0..CASES {
            let mut random = Rng::with_seed(case);
            let mut input = seeds[random.usize(..seeds.len())].clone();
            for _ in 0..random.u8(1..4) {
                mutate(&mut random, &mut input);
            }
            let outcome = std::panic::catch_unwind(|| (target.check)(&input));
            accepted += u64::from(outcome.unwrap_or_else(|_| panic!("{}: b\"{}\"", target.name, input.escape_ascii())));
        }
        assert!(
            (100..CASES - 100).contains(&accepted),
            "{}: {accepted} accepted; both outcomes must occur",
            target.name
        );
    }
}
