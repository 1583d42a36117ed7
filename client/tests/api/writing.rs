//! Tests of the files that embedded jobs write, including round trips through file sources.

use std::fs;
use std::ops::Range;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tempfile::TempDir;
use tidemill::{CsvOptions, CsvWriteOptions, Environment, Error};

fn environment(parallelism: u64, settings: &[&str]) -> Environment {
    let parallelism = format!("parallelism.default={parallelism}");
    let settings = settings.iter().copied().chain([parallelism.as_str()]);
    Environment::with_arguments(settings.flat_map(|setting| ["-D", setting])).unwrap()
}

/// Reads a file, or all files in a folder.
fn texts(output: &Path) -> Vec<String> {
    if output.is_file() {
        return vec![fs::read_to_string(output).unwrap()];
    }
    let mut files: Vec<PathBuf> = fs::read_dir(output).unwrap().map(|entry| entry.unwrap().path()).collect();
    files.sort();
    files.into_iter().map(|file| fs::read_to_string(file).unwrap()).collect()
}

#[derive(Debug, Clone, PartialEq, PartialOrd, Serialize, Deserialize)]
struct Order {
    item: String,
    count: Option<i64>,
    price: f64,
    size: char,
    note: Option<String>,
}

/// Text fragments that a parser could mistake for syntax.
const PIECES: [&str; 24] = [
    "\n", "\r", "\r\n", "sep=;", "tea", ",", ";", "\t", "\"", "\"\"", " ", "'", "=1+1", "-", "#", "é", "日本",
    "\u{feff}", "\u{a0}", "\\", "null", "0", "|", "§",
];

fn text(random: &mut fastrand::Rng) -> String {
    (0..random.usize(..6)).map(|_| PIECES[random.usize(..PIECES.len())]).collect()
}

fn order(random: &mut fastrand::Rng) -> Order {
    Order {
        item: text(random),
        count: random.bool().then(|| random.i64(..)),
        price: f64::from(random.i32(..)) / 8.0,
        size: ['S', ' ', '"', ',', 'ß'][random.usize(..5)],
        note: Some(text(random)).filter(|note| !note.is_empty()),
    }
}

#[test]
fn csv_round_trips_any_text() {
    for seed in 0..24 {
        let mut random = fastrand::Rng::with_seed(seed);
        let folder = TempDir::new().unwrap();
        let orders_at = folder.path().join("orders");
        let texts_at = folder.path().join("texts");
        let mut orders: Vec<Order> = (0..random.usize(..300)).map(|_| order(&mut random)).collect();
        let mut texts: Vec<String> = (0..100).map(|_| text(&mut random)).collect();
        let header = random.bool();
        let delimiter = [',', ';', '\t', '|', '§'][random.usize(..5)];
        let env = environment(1 + seed % 3, &[]);
        let options = CsvWriteOptions::default().header(header).delimiter(delimiter);
        env.from_collection(orders.clone()).write_as_csv_with(&orders_at, options);
        env.from_collection(texts.clone()).write_as_csv_with(&texts_at, options);
        env.execute("write").unwrap();
        let options = || CsvOptions::default().header(header).delimiter(delimiter);
        let read_orders = env.read_csv_with::<Order>(&orders_at, options()).collect();
        let read_texts = env.read_csv_with::<String>(&texts_at, options()).collect();
        let read = env.execute("read").unwrap();
        let mut found = read.collected(&read_orders).unwrap();
        found.sort_by(|one, other| one.partial_cmp(other).unwrap());
        orders.sort_by(|one, other| one.partial_cmp(other).unwrap());
        assert_eq!(found, orders, "seed {seed}");
        let mut found = read.collected(&read_texts).unwrap();
        found.sort();
        texts.sort();
        assert_eq!(found, texts, "seed {seed}");
    }
}

#[test]
fn each_csv_file_has_its_header_once() {
    let folder = TempDir::new().unwrap();
    let options = CsvWriteOptions::default().header(true);
    let order = |number: u64| Order {
        item: format!("tea {number}"),
        count: None,
        price: 1.5,
        size: 'S',
        note: Some("\"hot\"".to_owned()),
    };
    let env = environment(3, &[]);
    let orders = || env.generate_sequence(0..2, None).map(order);
    orders().write_as_csv_with(folder.path().join("staged"), options);
    orders().write_as_csv_with(folder.path().join("rolling"), options).rolling(1, Duration::from_secs(60));
    env.execute("orders").unwrap();
    let header = "item,count,price,size,note\n";
    let row = |number| format!("{header}tea {number},,1.5,S,\"\"\"hot\"\"\"\n");
    let staged = texts(&folder.path().join("staged"));
    assert_eq!(staged.len(), 3);
    assert!(staged.contains(&header.to_owned()), "a file without a record has it, too: {staged:?}");
    assert_eq!(staged.concat().replace(header, "").lines().count(), 2, "{staged:?}");
    assert!(staged.iter().all(|text| text.matches(header).count() == 1), "{staged:?}");
    let mut rolling = texts(&folder.path().join("rolling"));
    rolling.sort();
    assert_eq!(rolling, [row(0), row(1)]);
}

/// Writes numbers to CSV files with a header. Panics after the first checkpoint, unless `is_mended`.
fn numbers(folder: &Path, parallelism: u64, is_mended: bool, settings: &[&str]) -> Result<(), Error> {
    let checkpoints = folder.join("checkpoints");
    let directory = format!("execution.checkpointing.dir={}", checkpoints.display());
    let usual = ["execution.runtime-mode=streaming", "execution.checkpointing.interval=5 ms", &directory];
    let settings: Vec<&str> = settings.iter().copied().chain(usual).collect();
    let env = environment(parallelism, &settings);
    // Checkpoint folders are numbered. The second is created after the first checkpoint completes.
    let has_completed_one = move || {
        let jobs = fs::read_dir(&checkpoints).into_iter().flatten().flatten();
        let numbers = jobs.flat_map(|job| fs::read_dir(job.path()).into_iter().flatten().flatten());
        numbers.filter(|number| number.file_name() != "1").count() > 1
    };
    let numbers = env.generate_sequence(0..3000, Some(2000)).uid("numbers").map(move |number| {
        assert!(is_mended || number < 500 || !has_completed_one(), "a bad record");
        (number, "\n".to_owned())
    });
    let sink = numbers.uid("pairs").write_as_csv_with(folder.join("out"), CsvWriteOptions::default().header(true));
    sink.uid("file");
    env.execute("numbers").map(drop)
}

#[test]
fn files_merged_after_a_savepoint_have_one_header() {
    let folder = TempDir::new().unwrap();
    let failure = numbers(folder.path(), 3, false, &[]).unwrap_err().to_string();
    let (_, way_on) = failure.split_once("start the corrected program with `-D ").unwrap();
    numbers(folder.path(), 1, true, &[way_on.trim_end_matches('`')]).unwrap();
    let text = fs::read_to_string(folder.path().join("out")).unwrap();
    let rows = text.strip_prefix("1,2\n").unwrap();
    let mut rows: Vec<&str> = rows.split_terminator(",\"\n\"\n").collect();
    rows.sort_by_key(|row| row.parse::<u64>().unwrap());
    assert_eq!(rows, (0..3000).map(|number| number.to_string()).collect::<Vec<_>>());
}

#[test]
fn overwrite_keeps_permissions_and_links() {
    for parallelism in [1, 2] {
        let folder = TempDir::new().unwrap();
        let link = folder.path().join("latest");
        let place = folder.path().join("2026-12");
        symlink("2026-12", &link).unwrap();
        let write = |numbers: Range<u64>, path: &str| {
            let env = environment(parallelism, &[]);
            env.generate_sequence(numbers, None).write_as_text(folder.path().join(path)).overwrite();
            env.execute("numbers").unwrap();
        };
        write(0..2, "latest");
        let private = if parallelism == 1 { 0o600 } else { 0o700 };
        fs::set_permissions(&place, fs::Permissions::from_mode(private)).unwrap();
        write(7..8, "latest/");
        assert_eq!(texts(&place).concat(), "7\n");
        assert_eq!(fs::metadata(&place).unwrap().permissions().mode() & 0o777, private);
        assert!(link.is_symlink());
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 2, "nothing staged is left");
    }
}
