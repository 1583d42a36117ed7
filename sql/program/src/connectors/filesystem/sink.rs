//! Writes a table to files.

use std::time::Duration;

use tidemill::BoxedStream;
use tidemill::loss_counters::REFUSED_ROWS;
use tidemill_files::{EncodedFiles, FolderSink, TextFiles, WriteFormat};
use tidemill_sql_planner::catalog::Accepted;
use tidemill_sql_planner::data::{Row, Value};
use tidemill_sql_planner::settings::parse_size;
use tidemill_sql_planner::{Result, refuse};

use super::success::{SuccessFiles, is_marker};
use super::{format, location};
use crate::connectors::table::{Table, TableSink};
use crate::formats::{AvroWriter, ChangeWarning, write_plain};
use crate::operators::{Label, RowCheck, Runtime};

static EMPTY_PARTITION: ChangeWarning =
    ChangeWarning::new("an empty partition value is filed as NULL; replace the value to tell them apart");

struct FileSink(Table);

pub(in crate::connectors) fn sink(table: &Table) -> Result<Box<dyn TableSink>> {
    if table.has_changes() {
        refuse!("cannot write changes to files, which have no order; write them to Kafka");
    }
    Ok(Box::new(FileSink(table.clone())))
}

impl FileSink {
    fn write_as(
        &self,
        files: impl WriteFormat<Row>,
        mut rows: BoxedStream<Row>,
        runtime: &Runtime,
        label: &Label,
    ) -> Result<()> {
        const SIZE: &str = "sink.rolling-policy.file-size";
        let table = &self.0;
        let bytes = table.get(SIZE).map_or(Ok(128 << 20), |text| parse_size(SIZE, text))?;
        let age = table.duration("sink.rolling-policy.rollover-interval")?.unwrap_or(Duration::from_secs(60));
        let mut sink = FolderSink::new(location(table)?, files).rolling(bytes.try_into().unwrap_or(usize::MAX), age);
        for column in table.stored.partitions.iter().copied() {
            let field = table.stored.columns[column].field.clone();
            if field.ty.is_nested() {
                refuse!("cannot partition by {} of {}; use a plain value", field.name, field.ty);
            }
            sink = sink.partition_by(&field.name.clone(), move |row: &Row| {
                let mut text = String::new();
                match row.cells.get(column) {
                    Value::Null => {}
                    Value::Bytes([]) => EMPTY_PARTITION.give(),
                    value => write_plain(value, &field.ty, ' ', &mut text),
                }
                text
            });
        }
        sink = table.list("sink.accept-losses").fold(sink, FolderSink::accept_loss);
        if table.skips_refused()? {
            sink = sink.skip_refused(runtime.env.counter(REFUSED_ROWS));
        }
        if let Some(success) = SuccessFiles::of(table, runtime)? {
            sink = sink.marker_if(&success.name, is_marker);
            rows = success.with_markers(rows, label);
        }
        rows.sink_with_marks(sink).uid(&label.uid).name(&label.name);
        Ok(())
    }
}

impl TableSink for FileSink {
    fn accepted(&self) -> Accepted {
        Accepted::Inserts
    }

    fn check(&self, _is_of_key: bool) -> Option<RowCheck> {
        format(&self.0, None).ok()?.check()
    }

    fn write(self: Box<Self>, rows: BoxedStream<Row>, runtime: &Runtime, label: &Label) -> Result<()> {
        let format = format(&self.0, None)?;
        match format.name {
            "avro" => {
                self.write_as(EncodedFiles::avro(format.avro_schema()?, format.avro_writer()?), rows, runtime, label)
            }
            "parquet" => {
                let writer = AvroWriter::for_parquet(format.columns)?;
                self.write_as(EncodedFiles::parquet(&writer.schema.clone(), writer), rows, runtime, label)
            }
            name => self.write_as(
                TextFiles::new(format.text_writer()?, if name == "raw" { "txt" } else { name }),
                rows,
                runtime,
                label,
            ),
        }
    }
}
