//! Tests that real-world file variants yield the same records as a clean file, or a specific error.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tidemill::{BadRecord, CsvOptions, Environment, Error, Files, IntoFiles, JsonOptions, OutputTag};
use tidemill_model::execution::{Failure, FailureKind};

fn environment(parallelism: u32) -> Environment {
    Environment::with_arguments(["-p", &parallelism.to_string()]).unwrap()
}

#[derive(Debug, Clone, PartialEq, PartialOrd, Serialize, Deserialize)]
struct Order {
    item: Option<String>,
    count: Option<i64>,
    price: Option<f64>,
}

/// Reads `bytes` as a CSV file and returns the records in file order.
fn read_csv<T: tidemill::Data>(bytes: &[u8], options: CsvOptions) -> Result<Vec<T>, Failure> {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("orders.csv");
    fs::write(&path, bytes).unwrap();
    let env = environment(1);
    let read = env.read_csv_with::<T>(&path, options).collect();
    match env.execute("read") {
        Ok(result) => Ok(result.collected(&read).unwrap()),
        Err(Error::JobFailed { failure, .. }) => Err(failure),
        Err(error) => panic!("{error}"),
    }
}

fn lines(files: impl IntoFiles, parallelism: u32) -> Vec<String> {
    let env = environment(parallelism);
    let lines = env.read_text_file(files).collect();
    env.execute("lines").unwrap().collected(&lines).unwrap()
}

#[test]
fn pipes_and_devices_are_read_to_the_end() {
    let version = fs::read_to_string("/proc/version").unwrap();
    assert_eq!(lines("/proc/version", 2), version.lines().collect::<Vec<_>>(), "it says that it has no bytes");

    let folder = tempfile::tempdir().unwrap();
    let pipe = folder.path().join("pipe");
    rustix::fs::mknodat(rustix::fs::CWD, &pipe, rustix::fs::FileType::Fifo, 0o600.into(), 0).unwrap();
    let writer = std::thread::spawn({
        let pipe = pipe.clone();
        move || fs::write(pipe, "item;count\ntea;3\n\"rice\nbrown\";5\n")
    });
    let env = environment(2);
    let options = CsvOptions::default().header(true).delimiter(';');
    let read = env.read_csv_with::<(String, u32)>(&pipe, options).collect();
    let mut read = env.execute("pipe").unwrap().collected(&read).unwrap();
    writer.join().unwrap().unwrap();
    read.sort();
    assert_eq!(read, [("rice\nbrown".to_owned(), 5), ("tea".to_owned(), 3)]);
}

#[test]
fn patterns_and_lists_of_paths_are_read_in_their_order() {
    let folder = tempfile::tempdir().unwrap();
    for (name, text) in [("2026-01.txt", "one"), ("2026-02.txt", "two"), ("old.txt", "three"), ("x.csv", "no")] {
        fs::write(folder.path().join(name), text).unwrap();
    }
    let files = Files::of([folder.path().join("old.txt"), folder.path().join("2026-*.txt")]);
    assert_eq!(lines(files, 1), ["three", "one", "two"]);
}

#[test]
fn invalid_value_error_has_position_and_helpful_option() {
    let cases: [(&[u8], &str); 7] = [
        (b"item,count,price\ntea,3,\"1,5\"\n", "line 2, byte 17, field \"price\": invalid float literal: \"1,5\""),
        (b"item;count\ntea;3\n", "the header has \"item;count\", and the record"),
        (b"Sales 2026\nitem,count\n", "are there rows above the header"),
        (b"item,count\ntea,3,x\n", "3 fields where the first line has 2"),
        (b"item,count\nM\xfcller,3\n", "byte 1 of the line is not UTF-8; is it in another encoding? Files::encoding()"),
        (b"PK\x03\x04 and so on\n", "a zip archive or a spreadsheet: unpack it, or save it as CSV"),
        (b"\x1f\x8b\x08 is no gzip\n", "its gzip data is damaged or cut off"),
    ];
    for (bytes, reason) in cases {
        let failure = read_csv::<Order>(bytes, CsvOptions::default().header(true)).unwrap_err();
        assert_eq!(failure.kind, FailureKind::InvalidInput, "{failure}");
        assert!(failure.message.contains(reason), "{} has no {reason}", failure.message);
    }
    let folder = tempfile::tempdir().unwrap();
    for (text, reason) in [("[\n{}\n]", "each line must hold a whole JSON value"), ("[NaN]", ": \"NaN]\"")] {
        fs::write(folder.path().join("a.json"), text).unwrap();
        let env = environment(1);
        env.read_json_lines::<Vec<f64>>(folder.path()).discard();
        let error = env.execute("json").err().unwrap().to_string();
        assert!(error.contains(reason), "{error} has no {reason}");
    }
}

#[test]
fn options_that_make_no_sense_are_refused_before_the_job_starts() {
    type Read = fn(&Environment);
    let cases: [(Read, &str); 4] = [
        (|env| drop(env.read_text_file(Files::new("x").encoding("latin-0")).discard()), "unknown encoding \"latin-0\""),
        (|env| drop(env.read_text_file(Files::of([""; 0])).discard()), "no file is named"),
        (|env| drop(env.read_csv_with::<Order>("x", CsvOptions::default().delimiter('"')).discard()), "be a delimiter"),
        (
            |env| drop(env.read_csv_with::<Order>("x", CsvOptions::default().date_format("%d. %B %Y")).discard()),
            "%B is unknown",
        ),
    ];
    for (read, reason) in cases {
        let env = environment(1);
        read(&env);
        let error = env.execute("refused").err().unwrap().to_string();
        assert!(error.contains(reason), "{error} has no {reason}");
    }
}

#[test]
fn bad_first_line_does_not_affect_later_lines() {
    let env = environment(2);
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("a"), "Sales 2026\ntea,3\n\"open,4\n\"rice\",5\n").unwrap();
    let tag = OutputTag::<BadRecord>::new("bad");
    let read = env.read_csv_with::<(String, u32)>(folder.path(), CsvOptions::default().divert_bad_records(&tag));
    let bad = read.side_output(&tag).collect();
    let read = read.collect();
    let result = env.execute("orders").unwrap();
    assert_eq!(result.collected(&read).unwrap(), [("tea".to_owned(), 3), ("rice".to_owned(), 5)]);
    let bad: Vec<_> = result.collected(&bad).unwrap().into_iter().map(|bad| (bad.line, bad.text)).collect();
    assert_eq!(bad, [(Some(1), "Sales 2026".to_owned()), (Some(3), "\"open,4".to_owned())]);
}

#[test]
fn a_float_that_overflows_is_a_bad_record() {
    assert_eq!(read_csv::<(f32,)>(b"-inf\n1e38\n", CsvOptions::default()).unwrap(), [(f32::NEG_INFINITY,), (1e38,)]);
    assert!(read_csv::<(f32,)>(b"1e39\n", CsvOptions::default()).unwrap_err().message.contains("too large for f32"));
    assert!(read_csv::<(f64,)>(b"1e400\n", CsvOptions::default()).unwrap_err().message.contains("too large for f64"));
}

#[test]
fn every_format_can_be_watched() {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("a.csv"), "item,count\ntea,3\n").unwrap();
    fs::write(folder.path().join("b.json"), "{\"item\": \"rice\"}\n").unwrap();
    let env = environment(1);
    let files = |pattern: &str| Files::new(folder.path().join(pattern)).watch(Duration::from_millis(5));
    let from_csv = env.read_csv_with::<Order>(files("*.csv"), CsvOptions::default().header(true));
    let from_json = env.read_json_lines_with::<Order>(files("*.json"), JsonOptions::default());
    let late = folder.path().join("c.csv");
    let mut seen = 0;
    from_csv.union(from_json).for_each(move |order| {
        seen += 1;
        if seen == 2 {
            fs::write(late.with_extension("new"), "count,item\n7,late\n").unwrap();
            fs::rename(late.with_extension("new"), &late).unwrap();
        }
        assert_ne!(order.item.as_deref(), Some("late"), "this ends the job");
    });
    let error = env.execute("watch").err().unwrap().to_string();
    assert!(error.contains("this ends the job"), "{error}");
}

struct Xorshift(u64);

impl Xorshift {
    fn below(&mut self, end: usize) -> usize {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        usize::try_from(self.0 >> 11).unwrap() % end
    }

    fn pick<T: Copy>(&mut self, from: &[T]) -> T {
        from[self.below(from.len())]
    }
}

#[derive(Debug, Clone, Copy)]
struct CsvDialect {
    delimiter: char,
    line_end: &'static str,
    encoding: &'static str,
    quotes_all: bool,
    decimal_comma: bool,
    is_packed: bool,
    has_title: bool,
    shouts: bool,
}

impl CsvDialect {
    fn by_chance(chance: &mut Xorshift) -> Self {
        let mut yes = || chance.below(2) == 1;
        let quotes_all = yes();
        let decimal_comma = yes();
        let is_packed = yes();
        let has_title = yes();
        let shouts = yes();
        Self {
            delimiter: chance.pick(if decimal_comma { &[';', '\t', '|'] } else { &[',', ';', '\t', '|'] }),
            line_end: chance.pick(&["\n", "\r\n", "\r"]),
            encoding: chance.pick(&["", "mark", "utf-16le", "utf-16be", "windows-1252"]),
            quotes_all,
            decimal_comma,
            is_packed,
            has_title,
            shouts,
        }
    }

    fn field(&self, text: &str) -> String {
        // Programs that end lines with CR also use CR inside fields.
        let text = if self.line_end == "\r" { text.replace('\n', "\r") } else { text.to_owned() };
        let needs = text.contains(['"', '\n', '\r', self.delimiter]) || text.trim() != text;
        if needs || self.quotes_all { format!("\"{}\"", text.replace('"', "\"\"")) } else { text }
    }

    fn write(&self, orders: &[Order]) -> Vec<u8> {
        let names =
            ["item", "count", "price"].map(|name| if self.shouts { name.to_uppercase() + " " } else { name.into() });
        let mut rows = vec![names.to_vec()];
        rows.extend(orders.iter().map(|order| {
            let price = order.price.map(|price| price.to_string());
            let price = if self.decimal_comma { price.map(|price| price.replace('.', ",")) } else { price };
            let count = order.count.map(|count| count.to_string());
            vec![order.item.clone().unwrap_or_default(), count.unwrap_or_default(), price.unwrap_or_default()]
        }));
        let mut text = if self.has_title { format!("Orders{}", self.line_end) } else { String::new() };
        for row in rows {
            let mut row: Vec<String> = row.iter().map(|field| self.field(field)).collect();
            // Spreadsheets leave out empty cells at the end of a row.
            while row.len() > 1 && row.last().is_some_and(String::is_empty) {
                row.pop();
            }
            text += &(row.join(&self.delimiter.to_string()) + self.line_end);
        }
        let bytes = match self.encoding {
            "" => text.into_bytes(),
            "mark" => format!("\u{feff}{text}").into_bytes(),
            "utf-16le" => format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect(),
            "utf-16be" => format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_be_bytes).collect(),
            _ => text.chars().map(|character| u8::try_from(u32::from(character)).unwrap()).collect(),
        };
        if !self.is_packed {
            return bytes;
        }
        let mut packed = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        std::io::Write::write_all(&mut packed, &bytes).unwrap();
        packed.finish().unwrap()
    }

    fn read(&self, env: &Environment, path: &Path) -> Vec<Order> {
        let options = CsvOptions::default().header(true).delimiter(self.delimiter).decimal_comma(self.decimal_comma);
        let options = options.title_rows(u32::from(self.has_title));
        let files = Files::new(path);
        let files = if self.encoding == "windows-1252" { files.encoding(self.encoding) } else { files };
        let read = env.read_csv_with::<Order>(files, options).collect();
        env.execute("table").unwrap().collected(&read).unwrap()
    }
}

/// Generates rows with awkward cell values. Each item starts with its row number, so the order can be restored.
fn table(chance: &mut Xorshift) -> Vec<Order> {
    let words = ["tea", "M\u{fc}ller", "say \"hi\"", "a, b; c\td | e", "two\nlines", " blank ", "=1+1", "5\" pipe"];
    let rows = chance.pick(&[1, 30, 3000]);
    let order = |number: usize| Order {
        item: Some(format!("{number} {}", chance.pick(&words))),
        count: (chance.below(4) > 0).then(|| i64::try_from(chance.below(1000)).unwrap() - 500),
        price: (chance.below(4) > 0).then(|| f64::from(u32::try_from(chance.below(10_000)).unwrap()) / 8.0),
    };
    (0..rows).map(order).collect()
}

#[test]
fn csv_dialects_give_the_same_records() {
    let mut chance = Xorshift(0x7469_6465_6d69_6c6c);
    let mut tried = BTreeMap::<&str, usize>::new();
    for _ in 0..60 {
        let habit = CsvDialect::by_chance(&mut chance);
        let orders = table(&mut chance);
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("table");
        fs::write(&path, habit.write(&orders)).unwrap();
        let parallelism = chance.pick(&[1, 2, 3, 8]);
        let mut read = habit.read(&environment(parallelism), &path);
        let number = |order: &Order| order.item.as_ref().unwrap().split(' ').next().unwrap().parse::<usize>().unwrap();
        read.sort_by_key(number);
        assert!(read == orders, "{habit:?} with parallelism {parallelism}: {} of {} orders", read.len(), orders.len());
        *tried.entry(habit.encoding).or_default() += 1;
    }
    assert_eq!(tried.len(), 5, "every encoding was tried");
}
