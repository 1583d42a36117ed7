//! Rows for file sources.

use std::fs;
use std::path::Path;

use anyhow::Result;
use tidemill::{BadRecord, CsvOptions, Files, JsonOptions, OutputTag};

use crate::events::{Event, events};
use crate::reference::{lines, ms};
use crate::row::{ROW, Row};
use crate::setting::{ExecutionScenario, RunConfiguration};

const FILES: usize = 8;

const INPUT: &str = "input";

/// Returns so many copies of the events that jobs are still reading at their last interruption.
fn input(setting: RunConfiguration) -> Vec<Event> {
    events().repeat(if setting.course == ExecutionScenario::HandOver { 50 } else { 10 })
}

/// Writes the input files: the header `before`, then one line per event.
fn write(folder: &Path, setting: RunConfiguration, before: &str, line: impl Fn(&Event) -> String) -> Result<()> {
    fs::create_dir(folder.join(INPUT))?;
    let events = input(setting);
    for (number, events) in events.chunks(events.len().div_ceil(FILES)).enumerate() {
        let text = events.iter().map(|event| line(event) + "\n").collect::<String>();
        fs::write(folder.join(INPUT).join(number.to_string()), before.to_owned() + &text)?;
    }
    Ok(())
}

pub(super) fn csv(event: &Event) -> String {
    let Event { number, key, time, value } = event;
    format!("{number};{key};{time};{value}")
}

fn json(event: &Event) -> String {
    serde_json::to_string(event).expect("an event has a JSON form")
}

fn written(setting: RunConfiguration) -> Vec<String> {
    lines(input(setting).iter().map(csv))
}

/// Placeholder for a malformed line.
const BAD: Event = Event { number: u64::MAX, key: 0, time: 0, value: 0 };

/// Returns the combined output of a skipping and a diverting source. Each file has one malformed line.
fn good_and_bad(setting: RunConfiguration) -> Vec<String> {
    lines(input(setting).repeat(2).into_iter().chain([BAD; FILES]))
}

pub(super) const ROWS: &[Row] = &[
    Row {
        name: "read_text_file",
        tries: &["Environment::read_text_file"],
        prepare: |folder, setting| write(folder, setting, "", csv),
        run: |job| job.write(job.slowly("text", job.env.read_text_file(job.folder.join(INPUT)).uid("text"))),
        expected: written,
        ..ROW
    },
    Row {
        name: "watched text",
        tries: &["Environment::read_text_file", "Files::watch"],
        prepare: |folder, setting| write(folder, setting, "", csv),
        run: |job| {
            let text = job.env.read_text_file(Files::new(job.folder.join(INPUT)).watch(ms(1))).uid("text");
            job.write_in_parts(job.slowly("text", text))
        },
        expected: written,
        endless: true,
        except: &[(ExecutionScenario::Batch, "it never ends")],
        ..ROW
    },
    Row {
        name: "watched CSV",
        tries: &["Files::watch", "Files::ignore_changes"],
        prepare: |folder, setting| write(folder, setting, "", |event| csv(event).replace(';', ",")),
        run: |job| {
            let events = job
                .env
                .read_csv::<Event>(Files::new(job.folder.join(INPUT)).watch(ms(1)).ignore_changes())
                .uid("events");
            job.write_in_parts(job.slowly("events", events))
        },
        expected: |setting| lines(input(setting)),
        endless: true,
        except: &[(ExecutionScenario::Batch, "it never ends")],
        ..ROW
    },
    Row {
        name: "read_csv",
        tries: &["Environment::read_csv"],
        prepare: |folder, setting| write(folder, setting, "", |event| csv(event).replace(';', ",")),
        run: |job| job.write(job.slowly("events", job.env.read_csv::<Event>(job.folder.join(INPUT)).uid("events"))),
        expected: |setting| lines(input(setting)),
        ..ROW
    },
    Row {
        name: "read_csv_with",
        tries: &[
            "Environment::read_csv_with",
            "CsvOptions::header",
            "CsvOptions::delimiter",
            "CsvOptions::skip_bad_records",
            "CsvOptions::divert_bad_records",
            "CsvOptions::max_line_bytes",
            "CsvOptions::title_rows",
            "CsvOptions::comment",
            "CsvOptions::multiline",
            "CsvOptions::decimal_comma",
            "CsvOptions::date_format",
            "CsvOptions::missing_values",
            "Files::new",
            "Files::of",
            "Files::encoding",
        ],
        prepare: |folder, setting| write(folder, setting, "Events\nNumber;Key;Time;Value\nbad;1;2;3\n# by hand\n", csv),
        run: |job| {
            let bad = OutputTag::new("bad");
            let options = || {
                let options = CsvOptions::default().header(true).delimiter(';').title_rows(1).comment('#');
                options.decimal_comma(true).date_format("%d.%m.%Y").missing_values(["-"])
            };
            let files = || Files::of([job.folder.join(INPUT)]).encoding("windows-1252");
            let read = |uid, options| job.env.read_csv_with::<Event>(files(), options).uid(uid);
            let skipping = options().skip_bad_records(job.env.counter("bad")).max_line_bytes(1000).multiline(false);
            let skipping = read("skipping", skipping);
            let diverting = read("diverting", options().divert_bad_records(&bad));
            let bad = diverting.side_output(&bad).map(|_: BadRecord| BAD).uid("bad");
            job.write(job.slowly("skipping", skipping).union(job.slowly("diverting", diverting)).union(bad))
        },
        expected: good_and_bad,
        ..ROW
    },
    Row {
        name: "read_json_lines",
        tries: &["Environment::read_json_lines"],
        prepare: |folder, setting| write(folder, setting, "", json),
        run: |job| {
            let events = job.env.read_json_lines::<Event>(job.folder.join(INPUT)).uid("events");
            job.write(job.slowly("events", events))
        },
        expected: |setting| lines(input(setting)),
        ..ROW
    },
    Row {
        name: "read_json_lines_with",
        tries: &[
            "Environment::read_json_lines_with",
            "JsonOptions::skip_bad_records",
            "JsonOptions::divert_bad_records",
            "JsonOptions::max_line_bytes",
        ],
        prepare: |folder, setting| write(folder, setting, "{}\n", json),
        run: |job| {
            let bad = OutputTag::new("bad");
            let read = |uid, options| job.env.read_json_lines_with::<Event>(job.folder.join(INPUT), options).uid(uid);
            let skipping = JsonOptions::default().skip_bad_records(job.env.counter("bad")).max_line_bytes(1000);
            let skipping = read("skipping", skipping);
            let diverting = read("diverting", JsonOptions::default().divert_bad_records(&bad));
            let bad = diverting.side_output(&bad).map(|_: BadRecord| BAD).uid("bad");
            job.write(job.slowly("skipping", skipping).union(job.slowly("diverting", diverting)).union(bad))
        },
        expected: good_and_bad,
        ..ROW
    },
];
