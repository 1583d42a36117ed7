//! Joins that cannot retract a result, because one of its rows has expired, warn of it.

use std::collections::BTreeSet;
use std::io::Write;
use std::process::Command;

use fastrand::Rng;

use super::pairs::{Rows, TICK_MS};
use super::queries::{CHANGES, Copies, Entry, Queries, Table};

const PAIRS: &str = "SELECT x.k, x.v + 100 * p.v FROM $ JOIN partners p ON x.k = p.k";
const SEMI: &str = "SELECT k, v FROM partners WHERE k IN (SELECT k FROM $)";
const CONDITIONAL: &str = "SELECT k, v FROM partners p WHERE EXISTS (SELECT * FROM $ WHERE x.k = p.k AND x.v >= p.v)";

fn start(query: &str) -> Queries {
    Queries::start(&[query.replace('$', &format!("({CHANGES}) x"))])
}

/// Writes a line among the job's warnings.
fn log(step: &str) {
    writeln!(std::io::stderr(), "{step}").expect("the log is open");
}

/// Runs each case, and returns it with its steps and, as `warning`, the place of the warning among them.
///
/// A process warns only once, so `test` starts itself again for each case. That process gets no results.
fn steps_of<C>(test: &str, cases: Vec<C>, run: impl Fn(&C)) -> Vec<(C, String)> {
    const CASE: &str = "TIDEMILL_TEST_CASE";
    if let Ok(index) = std::env::var(CASE) {
        run(&cases[index.parse::<usize>().expect("the case is a number")]);
        return Vec::new();
    }
    let mut results = Vec::new();
    for (index, case) in cases.into_iter().enumerate() {
        let mut again = Command::new(std::env::current_exe().expect("the program has a path"));
        again.args(["--exact", &format!("expiry::stale::{test}")]).env(CASE, index.to_string());
        let output = again.output().expect("the program starts");
        let printed = String::from_utf8_lossy(&output.stdout);
        assert!(printed.contains("ok. 1 passed"), "{printed}");
        let log = String::from_utf8_lossy(&output.stderr);
        let steps =
            log.lines().map(|line| if line.contains("has outlived its time to live") { "warning" } else { line });
        results.push((case, Vec::from_iter(steps.filter(|step| !step.contains(' '))).join(" ")));
    }
    results
}

/// Renews `row` until all other rows have expired.
fn outlive_others(queries: &mut Queries, row: Entry) {
    for _ in 0..3 {
        queries.advance(TICK_MS);
        queries.write(Table::Log, &[row]);
    }
}

#[test]
fn delete_warns_if_its_later_partner_has_expired() {
    let mut texts = Vec::from([PAIRS, SEMI, CONDITIONAL].map(str::to_owned));
    for kind in ["LEFT JOIN", "RIGHT JOIN", "FULL JOIN"] {
        texts.push(format!("SELECT COALESCE(x.k, p.k), COALESCE(x.v + p.v, 0) FROM $ {kind} partners p ON x.k = p.k"));
    }
    texts.push(PAIRS.replace("SELECT", "SELECT /*+ STATE_TTL('x' = '0') */"));
    texts.push(CONDITIONAL.replace("EXISTS", "NOT EXISTS"));
    let cases = texts.iter().flat_map(|query| [(query, false), (query, true)]).collect();
    let results = steps_of("delete_warns_if_its_later_partner_has_expired", cases, |(query, is_deleted_in_time)| {
        let row = Entry::new(1, 1, 7);
        let partner = Entry::new(1, 1, 1);
        let mut queries = start(query);
        queries.write(Table::Log, &[row]);
        queries.write(Table::PartnerLog, &[partner]);
        if *is_deleted_in_time {
            queries.write(Table::PartnerLog, &[partner.deleted()]);
        }
        outlive_others(&mut queries, row);
        log("delete");
        queries.write(Table::Log, &[row.deleted()]);
    });
    for ((query, is_deleted_in_time), steps) in results {
        assert_eq!(steps, if is_deleted_in_time { "delete" } else { "delete warning" }, "{query}");
    }
}

#[test]
fn copy_of_a_row_does_not_hide_its_expired_partner() {
    let outer = PAIRS.replace("JOIN", "LEFT JOIN").replace("p.v", "COALESCE(p.v, 0)");
    let results = steps_of("copy_of_a_row_does_not_hide_its_expired_partner", vec![PAIRS, &outer], |query| {
        let row = Entry::new(1, 1, 7);
        let copy = Entry::new(2, 1, 7);
        let mut queries = start(query);
        queries.write(Table::PartnerLog, &[Entry::new(1, 1, 1)]);
        queries.write(Table::Log, &[row]);
        outlive_others(&mut queries, row);
        queries.write(Table::Log, &[copy, row.deleted(), copy.deleted()]);
    });
    for (query, steps) in results {
        assert_eq!(steps, "warning", "{query}");
    }
}

#[test]
fn arriving_partners_do_not_keep_a_row_alive() {
    let mut queries = start(PAIRS);
    queries.write(Table::Log, &[Entry::new(1, 1, 7)]);
    for id in 1..4 {
        queries.write(Table::PartnerLog, &[Entry::new(id, 1, id)]);
        queries.advance(TICK_MS);
    }
    assert_eq!(*queries.result(0), Copies::from([((1, 107), 1), ((1, 207), 1)]));
}

/// Returns the value that a row and a partner of its key give. `None`: they do not match.
type PairValue = fn(&Entry, &Entry) -> Option<i64>;

/// Renews and changes both tables, and then only one. Logs `stale` at each tick that leaves a result over.
fn change_at_random(query: &str, pair_value: PairValue, seed: u64) {
    let mut random = Rng::with_seed(seed);
    let mut queries = start(query);
    let mut tables = [(Table::Log, Rows::default()), (Table::PartnerLog, Rows::default())];
    for tick in 0..10 {
        if tick == 3 {
            log("silence");
        }
        for (side, (table, rows)) in (0..).zip(&mut tables) {
            if tick < 3 || side == seed % 2 {
                queries.write(*table, &rows.all());
                queries.write(*table, &rows.changes(4, 6, &mut random));
            }
        }
        let mut due = BTreeSet::new();
        for row in tables[0].1.all() {
            for partner in tables[1].1.all().iter().filter(|partner| partner.k == row.k) {
                due.extend(pair_value(&row, partner).map(|value| (row.k, value)));
            }
        }
        if queries.result(0).keys().any(|result| !due.contains(result)) {
            log("stale");
        }
        queries.advance(TICK_MS);
    }
}

#[test]
fn random_changes_leave_no_stale_result_unreported() {
    let texts: [(&str, PairValue); 3] = [
        (PAIRS, |row, partner| Some(row.v + 100 * partner.v)),
        (SEMI, |_, partner| Some(partner.v)),
        (CONDITIONAL, |row, partner| (row.v >= partner.v).then_some(partner.v)),
    ];
    let cases = texts.iter().flat_map(|(query, value)| (0..12).map(move |seed| (*query, *value, seed))).collect();
    let results = steps_of("random_changes_leave_no_stale_result_unreported", cases, |(query, value, seed)| {
        change_at_random(query, *value, *seed);
    });
    for ((query, _, seed), steps) in &results {
        assert!(steps == "silence" || steps.starts_with("silence warning"), "seed {seed}, {steps}: {query}");
    }
    assert!(results.is_empty() || results.iter().any(|(_, steps)| steps.ends_with("stale")));
}
