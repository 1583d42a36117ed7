//! The user API of Tidemill, a distributed stream processor: streams, environments and job submission.
//!
//! ```
//! use tidemill::Environment;
//!
//! # fn main() -> Result<(), tidemill::Error> {
//! let env = Environment::from_args()?;
//! let counts = env
//!     .from_collection(vec!["to be or not to be".to_owned()])
//!     .flat_map(|line: String| line.split(' ').map(str::to_owned).collect::<Vec<_>>())
//!     .map(|word| (word, 1u64))
//!     .key_by(|pair| pair.0.clone())
//!     .sum(|pair| &mut pair.1)
//!     .collect();
//! let result = env.execute("word count")?;
//! let mut counts = result.collected(&counts)?;
//! counts.sort();
//! assert_eq!(counts[0], ("be".to_owned(), 2));
//! # Ok(())
//! # }
//! ```
//!
//! By default, the program runs in an embedded cluster in its own process. With `--coordinators host:port,...`, the
//! program submits itself to a cluster. See [`Environment`].
//!
//! # Where to look
//!
//! | to | start at |
//! | --- | --- |
//! | read files, collections or sockets | [`Environment::read_csv`], [`Environment::from_collection`], [`Files`] |
//! | transform and partition records | [`DataStream`], [`KeyedStream`] |
//! | use event time and windows | [`WatermarkStrategy`], [`Windows`], [`WindowedStream`] |
//! | combine streams | [`JoinedStreams`], [`IntervalJoinedStreams`], [`ConnectedStreams`] |
//! | keep state and set timers | [`state`], [`KeyedProcessFunction`] |
//! | write results | [`DataStream::write_as_csv_with`], [`DataStream::collect`], [`SinkFunction`] |
//! | build a chain at run time | [`BoxedStream`] |
//! | write a connector | [`Source`], [`MarkedSink`], [`BatchSink`] |
//! | test a job | [`testing`] |
//! | submit jobs from a service, and manage jobs and clusters | [`job_client`] |
//!
//! Connectors are separate crates: `tidemill-kafka`, `tidemill-postgres`, `tidemill-files` (Parquet, Avro, S3),
//! `tidemill-formats` (schema registries), `tidemill-http`, `tidemill-redis` and `tidemill-nats`.
//!
//! # Features
//!
//! | feature | adds |
//! | --- | --- |
//! | `rocksdb` | state on disk |
//! | `s3` | checkpoints in S3, Azure and Google Cloud Storage |
//! | `tls` | connections to a secured cluster without `tidemill run` |

#![deny(missing_docs, clippy::missing_errors_doc)]

mod cluster_defaults;
mod embedded;
mod environment;
mod environment_builder;
mod error;
mod job_handle;
mod notice;
pub mod pipes;
mod result;
mod role;
pub mod savepoint;
mod secret;
mod signals;
pub mod state;
pub mod stream;
pub mod submission;
pub mod testing;

pub use environment::Environment;
pub use environment_builder::EnvironmentBuilder;
pub use error::Error;
pub use job_handle::JobHandle;
pub use result::JobExecutionResult;
pub use secret::{Secret, SecretError};
pub use smol_str::SmolStr;
pub use state::{
    AggregatingState, ListState, MapState, ReducingState, StateDescriptor, StateRegistry, TimeToLive, ValueState,
};
pub use stream::{
    BoxedStream, BroadcastConnectedStreams, Collected, ConnectedStreams, CsvOptions, CsvWriteOptions, DataSink,
    DataStream, Either, Evictor, FileSink, Files, IntervalJoinedStreams, IntoFiles, JoinedStreams, JsonOptions,
    KeyedBroadcastConnectedStreams, KeyedConnectedStreams, KeyedStream, SequenceRange, Shared, SocketOptions,
    SortedStream, Trigger, WatermarkStrategy, WindowedJoin, WindowedStream, Windows,
};
pub use tidemill_dataflow::engine::window::{
    CustomState, Evictor as CustomEvictor, Stamped, TimeWindow, Trigger as CustomTrigger, TriggerContext, TriggerResult,
};
pub use tidemill_dataflow::files::source::{BadRecords, RecordStream, TextInput, folder, watching};
pub use tidemill_dataflow::format::{
    BadLine, BadRecord, CsvFields, Decode, DecodeError, Encode, Format as TextOutput, Json, JsonScanner,
    LeadingLineKind, LineDecoder, LineFormat, QuotingRules, Raw, Text,
};
pub use tidemill_dataflow::function::{
    Aggregate, AsyncOptions, BroadcastProcessFunction, CoProcessFunction, Collector, Combine,
    KeyedBroadcastProcessFunction, KeyedCoProcessFunction, KeyedContext, KeyedProcessFunction, OutputTag,
    ProcessContext, ProcessFunction, ProcessWindowFunction, SubtaskList, SubtaskStates, TimeDomain, Timer,
    WatermarkGenerator, WindowContext,
};
pub use tidemill_dataflow::key_selector::KeySelector;
pub use tidemill_dataflow::pipe::Pipe;
pub use tidemill_dataflow::record::Data;
pub use tidemill_dataflow::sink::{
    Answer, BatchOptions, BatchSink, Gathering, MarkedSink, SinkAttempt, SinkFunction, SinkStart, Spread, Subtask,
    TransactionalSink, UserError, advise_in_sql, at_first_login, is_permanent, permanent, refused_batch, refused_login,
    remedy, retry_after,
};
pub use tidemill_dataflow::source::{
    Boundedness, Discovery, Reading, Source, SourceOutput, SplitEnumerator, SplitReader, SplitStatus, StateUpgrade,
};
pub use tidemill_dataflow::support::counter::Counter;
pub use tidemill_dataflow::support::instruments::{Gauge, Histogram};
#[doc(hidden)]
pub use tidemill_dataflow::support::pacing::PacingFolder;
pub use tidemill_derive::Key;
#[doc(inline)]
pub use tidemill_job_client as job_client;
use tidemill_job_client::{clock, recovery_hints, variables};
pub use tidemill_model::execution::Accumulators;
pub use tidemill_model::id::JobId;
pub use tidemill_model::job::{JobStatus, RuntimeMode, StopMode};
pub use tidemill_model::key::{Key, KeyBytes};
pub use tidemill_model::losses::loss_counters;

/// Doc tests for the README.
#[cfg(doctest)]
#[doc = include_str!("../../README.md")]
struct ReadmeDocTests;

#[cfg(doctest)]
#[doc = include_str!("../../docs/programs.md")]
struct ProgrammingGuideDocTests;

/// Doc tests for the guide to watching jobs.
#[cfg(doctest)]
#[doc = include_str!("../../docs/watching.md")]
struct MonitoringDocTests;

/// Doc tests for the guide to the client library.
#[cfg(doctest)]
#[doc = include_str!("../../docs/client.md")]
struct ClientDocTests;

/// Doc tests for the guide to event time.
#[cfg(doctest)]
#[doc = include_str!("../../docs/event-time.md")]
struct EventTimeDocTests;
