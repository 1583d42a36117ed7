//! The connector `filesystem`: files on disk and in buckets.

mod sink;
mod source;
mod success;

use tidemill_sql_planner::plan::Reads;
use tidemill_sql_planner::{Error, Result, refuse};

pub(super) use self::sink::sink;
pub(super) use self::source::source;
use super::table::Table;
use super::table_format::TableFormat;

pub(super) const OPTIONS: &str = "path format source.monitor-interval source.encoding source.skip-files \
    sink.rolling-policy.file-size sink.rolling-policy.rollover-interval sink.skip-refused sink.accept-losses \
    sink.partition-commit.policy.kind sink.partition-commit.trigger sink.partition-commit.delay \
    sink.partition-commit.watermark-time-zone sink.partition-commit.success-file.name \
    partition.time-extractor.timestamp-pattern partition.time-extractor.timestamp-formatter \
    scan.watermark.alignment.group scan.watermark.alignment.max-drift scan.missing-columns";
pub(super) const TUNING: &str = "sink.rolling-policy.check-interval sink.rolling-policy.inactivity-interval \
    sink.partition-commit.* partition.time-extractor.* sink.shuffle-by-partition.enable auto-compaction \
    compaction.file-size source.report-statistics avro.codec parquet.compression parquet.utc-timezone \
    parquet.block.size parquet.page.size parquet.enable.dictionary parquet.write.int64.timestamp \
    parquet.timestamp.time.unit";

/// Returns the format of the columns that no folder names. Without `reads`, all are used.
fn format<'a>(table: &'a Table, reads: Option<&[Reads]>) -> Result<TableFormat<'a>> {
    let name = table.required("format")?;
    if name.ends_with("-confluent") {
        refuse!("cannot use the format '{name}' for files; use 'avro'");
    }
    let columns = table.format_columns(reads, |column| !table.stored.partitions.contains(&column));
    Ok(TableFormat { table, name, prefix: "", columns })
}

/// Returns an absolute path, or a bucket's URL.
fn location(table: &Table) -> Result<String> {
    table.refuse_metadata()?;
    let given = table.required("path")?;
    let path = match given.split_once("://") {
        Some(("s3" | "s3a", rest)) => return Ok(format!("s3://{rest}")),
        Some(("abfss" | "abfs" | "az" | "gs", _)) => return Ok(given.to_owned()),
        Some(("file", path)) => path,
        Some((scheme, _)) => {
            return Err(Error::unsupported(
                format!("the file system {scheme}"),
                "use a path, s3://, abfss://, az:// or gs://",
            ));
        }
        None => given.strip_prefix("file:").unwrap_or(given),
    };
    let absolute =
        std::path::absolute(path).map_err(|error| Error::new(format!("invalid 'path' {given:?}: {error}")))?;
    Ok(absolute.display().to_string())
}

impl Table {
    pub(crate) fn has_relative_path(&self) -> bool {
        let path = self.get("path").filter(|_| self.get("connector") == Some("filesystem"));
        let local = path.map(|path| path.strip_prefix("file://").or(path.strip_prefix("file:")).unwrap_or(path));
        local.is_some_and(|path| !path.starts_with('/') && !path.contains("://"))
    }

    /// Makes a path independent of the folder in which the job's processes run.
    pub(crate) fn with_absolute_path(mut self) -> Self {
        if let Some(location) = location(&self).ok().filter(|_| self.get("connector") == Some("filesystem")) {
            self.options.insert("path".to_owned(), location);
        }
        self
    }
}
