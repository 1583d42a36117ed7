//! Rows for all sinks, with their delivery guarantees.

use std::fs::{self, File, OpenOptions};
use std::io::Write;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use tidemill::{
    Answer, BatchOptions, BatchSink, CsvWriteOptions, MarkedSink, SinkAttempt, SinkFunction, TransactionalSink,
    UserError,
};

use super::files::csv;
use crate::events::{Event, events};
use crate::job::{LAST, OUTPUT};
use crate::reference::{lines, ms, stretches};
use crate::row::{Guarantee, ROW, Row};
use crate::setting::ExecutionScenario;

/// Guarantee of non-transactional sinks.
const REPEATS: Guarantee = Guarantee::Repeats("what came after the checkpoint is written again");

pub(super) const ROWS: &[Row] = &[
    Row {
        name: "write_as_text",
        tries: &["DataStream::write_as_text", "FileSink::overwrite", "FileSink::set_parallelism", "FileSink::name"],
        prepare: |folder, _| {
            // Stale output that the sink must overwrite.
            fs::create_dir_all(folder.join(OUTPUT).join(LAST))?;
            Ok(fs::write(folder.join(OUTPUT).join(LAST).join("1"), "from an earlier job\n")?)
        },
        run: |job| {
            let text = job.events("events").map(|event| csv(&event)).uid("text");
            let sink = text.write_as_text(job.output()).uid("output").name("Text");
            sink.overwrite().set_parallelism(2);
            job.run().map(drop)
        },
        expected: |_| events().iter().map(csv).collect(),
        ..ROW
    },
    Row {
        name: "write_as_csv_with",
        tries: &["DataStream::write_as_csv_with", "CsvWriteOptions::delimiter", "CsvWriteOptions::formulas_as_text"],
        run: |job| {
            let formulas = job.events("events").map(|event| (event.number, format!("={}", csv(&event)))).uid("text");
            let options = CsvWriteOptions::default().delimiter(';').formulas_as_text(true);
            formulas.write_as_csv_with(job.output(), options).uid("output");
            job.run().map(drop)
        },
        expected: |_| events().iter().map(|event| format!("{};\"'={}\"", event.number, csv(event))).collect(),
        ..ROW
    },
    Row {
        name: "write_as_json",
        tries: &["DataStream::write_as_json"],
        run: |job| {
            job.events("events").write_as_json(job.output()).uid("output");
            job.run().map(drop)
        },
        expected: |_| {
            let json = |Event { number, key, time, value }| {
                format!("{{\"number\":{number},\"key\":{key},\"time\":{time},\"value\":{value}}}")
            };
            events().into_iter().map(json).collect()
        },
        ..ROW
    },
    Row {
        name: "rolling files",
        tries: &["FileSink::rolling"],
        run: |job| {
            let options = CsvWriteOptions::default().delimiter(';');
            job.events("events").write_as_csv_with(job.output(), options).uid("output").rolling(500, ms(60_000));
            job.run().map(drop)
        },
        expected: |_| events().iter().map(csv).collect(),
        ..ROW
    },
    Row {
        name: "sink_in_transactions",
        tries: &["DataStream::sink_in_transactions"],
        run: |job| {
            fs::create_dir_all(job.output())?;
            let sink = TransactionalFileSink { folder: job.output(), name: String::new(), count: 0 };
            job.events("events").sink_in_transactions(sink).uid("output");
            job.run().map(drop)
        },
        expected: |_| events().iter().map(csv).collect(),
        ..ROW
    },
    Row {
        name: "sink_with_marks",
        tries: &["DataStream::sink_with_marks"],
        run: |job| {
            fs::create_dir_all(job.output())?;
            job.events("events")
                .sink_with_marks(FilePerMarkSink { folder: job.output(), writer: String::new() })
                .uid("output");
            job.run().map(drop)
        },
        expected: |_| events().iter().map(csv).collect(),
        ..ROW
    },
    Row {
        name: "sink_in_batches",
        tries: &["DataStream::sink_in_batches"],
        run: |job| {
            fs::create_dir_all(job.output())?;
            let options = BatchOptions::default().max_items(37);
            job.events("events").sink_in_batches(AppendFileSink(job.output()), options).uid("output");
            job.run().map(drop)
        },
        expected: |_| events().iter().map(csv).collect(),
        guarantee: REPEATS,
        ..ROW
    },
    Row {
        name: "sink_to",
        tries: &["DataStream::sink_to", "DataSink::set_parallelism", "DataSink::name", "DataSink::uid"],
        run: |job| {
            fs::create_dir_all(job.output())?;
            job.events("events").sink_to(AppendFileSink(job.output())).uid("output").name("Appends").set_parallelism(2);
            job.run().map(drop)
        },
        expected: |_| events().iter().map(csv).collect(),
        guarantee: REPEATS,
        ..ROW
    },
    Row {
        name: "for_each",
        tries: &["DataStream::for_each"],
        run: |job| {
            fs::create_dir_all(job.output())?;
            let folder = job.output();
            job.events("events").for_each(move |event| append(&folder, &event).expect("write an event")).uid("output");
            job.run().map(drop)
        },
        expected: |_| events().iter().map(csv).collect(),
        guarantee: REPEATS,
        ..ROW
    },
    Row {
        name: "print",
        tries: &["DataStream::print"],
        run: |job| {
            // Redirect standard output, which the task manager would capture, to the row's output file.
            fs::create_dir_all(job.output())?;
            rustix::stdio::dup2_stdout(
                OpenOptions::new().create(true).append(true).open(job.output().join("printed"))?,
            )?;
            job.events("events").print().uid("output").set_parallelism(1);
            job.run().map(drop)
        },
        expected: |_| lines(events()),
        guarantee: REPEATS,
        ..ROW
    },
    Row {
        name: "discard",
        tries: &["DataStream::discard", "Environment::counter"],
        run: |job| {
            let seen = job.env.counter("seen");
            let count = move |event| {
                seen.add(1);
                event
            };
            job.events("events").map(count).uid("seen").discard().uid("output");
            let seen = job.run()?.counter("seen").unwrap_or_default();
            job.save(&[seen.to_string()])
        },
        // Counters restart at zero in a job restored from a savepoint.
        expected: |setting| match setting.course {
            ExecutionScenario::Batch
            | ExecutionScenario::Streaming
            | ExecutionScenario::Failure
            | ExecutionScenario::HandOver => lines([events().len()]),
            ExecutionScenario::Savepoint => lines([stretches(setting)[1..].concat().len()]),
        },
        ..ROW
    },
    Row {
        name: "collect",
        tries: &["DataStream::collect"],
        run: |job| {
            let collected = job.events("events").collect();
            job.save(&lines(job.run()?.collected(&collected)?))
        },
        expected: |_| lines(events()),
        ..ROW
    },
];

/// Appends a line to a file shared by subtasks in several processes.
fn append(folder: &Path, event: &Event) -> Result<(), UserError> {
    let mut file = OpenOptions::new().create(true).append(true).open(folder.join("appended"))?;
    Ok(file.write_all((csv(event) + "\n").as_bytes())?)
}

#[derive(Clone)]
struct AppendFileSink(PathBuf);

impl SinkFunction<Event> for AppendFileSink {
    fn write(&mut self, event: Event, _time: i64) -> Result<(), UserError> {
        append(&self.0, &event)
    }
}

impl BatchSink<Event> for AppendFileSink {
    type Item = Event;

    fn item(&mut self, event: Event, _time: i64) -> Result<Event, UserError> {
        Ok(event)
    }

    fn key(_event: &Event) -> Option<&[u8]> {
        None
    }

    fn size(event: &Event) -> usize {
        size_of_val(event)
    }

    async fn send(&mut self, batch: &[Event]) -> Result<Vec<Answer>, UserError> {
        batch.iter().map(|event| append(&self.0, event).map(|()| Answer::Done)).collect()
    }
}

/// A file for each mark. A late writer can only replace a file with the same text, so it need not be shut out.
#[derive(Clone)]
struct FilePerMarkSink {
    folder: PathBuf,
    writer: String,
}

impl MarkedSink<Event> for FilePerMarkSink {
    fn stage(&mut self, event: Event, _time: i64, staged: &mut Vec<u8>) -> Result<(), UserError> {
        Ok(writeln!(staged, "{}", csv(&event))?)
    }

    fn mark(&mut self, writer: &str) -> Result<Option<u64>, UserError> {
        // A job that starts from a savepoint has its own folder, beside the first job's folder.
        let folders = fs::read_dir(self.folder.join(".."))?.flatten();
        let files = folders.flat_map(|folder| fs::read_dir(folder.path())).flatten().flatten();
        let prefix = format!("{writer}-");
        Ok(files.filter_map(|file| file.file_name().to_str()?.strip_prefix(&prefix)?.parse().ok()).max())
    }

    fn take_over(&mut self, writer: &str) -> Result<(), UserError> {
        writer.clone_into(&mut self.writer);
        Ok(())
    }

    fn write(&mut self, staged: &[u8], mark: u64) -> Result<(), UserError> {
        let hidden = self.folder.join(format!(".{}-{:?}", std::process::id(), std::thread::current().id()));
        fs::write(&hidden, staged)?;
        Ok(fs::rename(hidden, self.folder.join(format!("{}-{mark}", self.writer)))?)
    }
}

/// A file for each transaction, hidden until it is committed.
#[derive(Clone)]
struct TransactionalFileSink {
    folder: PathBuf,
    /// File name prefix, unique per subtask and attempt.
    name: String,
    count: u32,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct Transaction {
    hidden: PathBuf,
    visible: PathBuf,
    text: String,
}

impl TransactionalSink<Event> for TransactionalFileSink {
    type Transaction = Transaction;

    fn open(&mut self, attempt: SinkAttempt) -> Result<(), UserError> {
        self.name = format!("{}-{}", attempt.subtask, attempt.attempt);
        Ok(())
    }

    fn begin(&mut self) -> Result<Transaction, UserError> {
        self.count += 1;
        let name = format!("{}-{}", self.name, self.count);
        Ok(Transaction {
            hidden: self.folder.join(format!(".{name}")),
            visible: self.folder.join(name),
            text: String::new(),
        })
    }

    fn write(&mut self, transaction: &mut Transaction, event: Event, _time: i64) -> Result<(), UserError> {
        transaction.text += &(csv(&event) + "\n");
        Ok(())
    }

    fn prepare(&mut self, transaction: &mut Transaction) -> Result<(), UserError> {
        File::create_new(&transaction.hidden)?.write_all(transaction.text.as_bytes())?;
        transaction.text.clear();
        Ok(())
    }

    fn commit(&mut self, transaction: &Transaction) -> Result<(), UserError> {
        match fs::rename(&transaction.hidden, &transaction.visible) {
            Err(error) if !transaction.visible.exists() => Err(error.into()),
            Ok(()) | Err(_) => Ok(()),
        }
    }
}
