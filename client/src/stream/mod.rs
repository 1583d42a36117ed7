//! The stream API: sources, transformations and sinks, with one operator per file.

mod async_io;
mod boxed;
mod branch;
mod broadcast;
mod chaining;
mod checked_add;
mod collect;
mod collection;
mod combining;
mod connect;
mod csv;
mod discard;
mod distinct;
mod files;
mod filter;
mod flat_map;
mod fold;
mod followed_by;
mod from_source;
mod generate;
mod interval_join;
mod iterate;
mod join;
mod json;
mod key_by;
mod map;
mod min_max;
mod partition;
mod print;
mod process;
mod receiver;
mod reduce;
mod sequence;
mod share;
mod sink;
mod sink_to;
mod socket;
mod sort;
mod stateless;
mod sum;
mod test;
mod text;
mod time;
mod try_map;
mod union;
mod window;
mod with_state;

use tidemill_dataflow::flow::{OperatorIndex, VertexIndex, add_source};
use tidemill_dataflow::pipe::{Input, Pipe};
use tidemill_dataflow::record::Data;
use tidemill_dataflow::source::{FromSource, FromSplits, Source, SplitTimeAssigner, SplitlessSource};

use crate::environment::Environment;

pub use boxed::BoxedStream;
pub use broadcast::{BroadcastConnectedStreams, KeyedBroadcastConnectedStreams};
pub use collect::Collected;
pub use connect::{ConnectedStreams, Either, KeyedConnectedStreams};
pub use csv::CsvWriteOptions;
pub use files::{CsvOptions, Files, IntoFiles, JsonOptions};
pub use followed_by::Sequence;
pub use interval_join::IntervalJoinedStreams;
pub use iterate::{IterSource, StreamSource};
pub use key_by::KeyedStream;
pub use sequence::SequenceRange;
pub use share::Shared;
pub use sink::{DataSink, FileSink};
pub use socket::SocketOptions;
pub use sort::SortedStream;
pub use time::WatermarkStrategy;
pub use try_map::TryMap;
pub use window::{
    ComputedWindows, DynamicSessionWindows, Evictor, GlobalWindow, Groups, JoinedStreams, OneKey, Pairs, Plain,
    RegularWindows, SessionWindows, Trigger, WholeInput, WindowOutput, WindowedJoin, WindowedStream, Windows,
    WithWindow,
};
pub use with_state::{StateFunction, StatefulStream, WithState};

pub(crate) use test::SinkUpstreamOperator;

/// A stream of records of type `P::Out`.
///
/// The type `P` encodes the operator chain, so the compiler can fuse the chain into one loop. Use `impl Pipe` in
/// functions that take or return streams:
///
/// ```
/// use tidemill::{DataStream, Environment, Pipe};
///
/// fn words(lines: DataStream<impl Pipe<Out = String>>) -> DataStream<impl Pipe<Out = String>> {
///     lines.flat_map(|line| line.split_whitespace().map(str::to_owned).collect::<Vec<_>>())
/// }
///
/// # fn main() -> Result<(), tidemill::Error> {
/// let env = Environment::from_args()?;
/// let words = words(env.from_collection(vec!["to be or".to_owned(), "not to be".to_owned()])).collect();
/// assert_eq!(env.execute("words")?.collected(&words)?.len(), 6);
/// # Ok(())
/// # }
/// ```
///
/// Operators inherit their input's parallelism by default. Sources and keyed operators default to the environment's
/// parallelism. Operators that lead to no sink do not run.
#[must_use = "a stream that leads to no sink is not run"]
pub struct DataStream<P> {
    environment: Environment,
    pipe: P,
    vertex: VertexIndex,
    /// The last operator.
    operator: OperatorIndex,
}

impl<P: Pipe> DataStream<P> {
    /// Appends an operator without state to the chain.
    fn then<Q: Pipe>(
        self,
        name: &str,
        details: Vec<String>,
        pipe: impl FnOnce(P, OperatorIndex) -> Q,
    ) -> DataStream<Q> {
        let vertex = self.vertex;
        let operator = self.environment.build(|builder| {
            let operator = builder.add_operator(vertex, name, details);
            builder.set_stateless(operator, true);
            operator
        });
        DataStream { environment: self.environment, pipe: pipe(self.pipe, operator), vertex, operator }
    }

    /// Sets the last operator's display name, used in plans, errors and thread names.
    ///
    /// ```
    /// # fn main() -> Result<(), tidemill::Error> {
    /// # let env = tidemill::Environment::from_args()?;
    /// env.generate_sequence(0..10, None).map(|number| number + 1).name("Add one").discard();
    /// # env.execute("names")?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn name(self, name: &str) -> Self {
        self.environment.build(|builder| match builder.check_last(self.vertex, self.operator, "name", name) {
            Ok(()) => builder.set_name(self.operator, name),
            Err(defect) => builder.add_defect(defect),
        });
        self
    }

    /// Sets the last operator's stable id, which must be unique in the program. With checkpoints, each operator with
    /// state needs one: sources, keyed operators, windows, `process`, and sinks with files or transactions.
    ///
    /// ```
    /// # fn main() -> Result<(), tidemill::Error> {
    /// # let env = tidemill::Environment::from_args()?;
    /// env.generate_sequence(0..10, None).uid("numbers").discard();
    /// # env.execute("uids")?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn uid(self, uid: &str) -> Self {
        self.environment.build(|builder| match builder.check_last(self.vertex, self.operator, "uid", uid) {
            Ok(()) => builder.set_uid(self.operator, uid),
            Err(defect) => builder.add_defect(defect),
        });
        self
    }
}

impl<P: Pipe> DataStream<P> {
    /// Marks the last operator as failing on records without an event time.
    fn requiring_time(self) -> Self {
        self.environment.build(|builder| builder.mark_requires_time(self.operator));
        self
    }

    /// Marks the last operator as inserted by Tidemill to prepare records for the next operator.
    fn inserted(self, name: &str) -> Self {
        self.environment.build(|builder| builder.mark_inserted(self.operator));
        self.name(name)
    }
}

impl<T: Data> DataStream<Input<T>> {
    /// Creates the input stream of a vertex that has no operators yet.
    fn arriving(environment: Environment, vertex: VertexIndex, operator: OperatorIndex) -> Self {
        Self { environment, pipe: Input::new(), vertex, operator }
    }
}

/// Returns an operator's record types for the graph's fingerprint.
fn types<In, Out>() -> Vec<String> {
    vec![std::any::type_name::<In>().to_owned(), std::any::type_name::<Out>().to_owned()]
}

/// Returns a keyed operator's record and key types for the graph's fingerprint.
fn keyed_types<K, In, Out>() -> Vec<String> {
    let mut types = types::<In, Out>();
    types.push(format!("key {}", std::any::type_name::<K>()));
    types
}

impl Environment {
    /// Adds a source without splits.
    fn source<S: SplitlessSource>(
        &self,
        name: &str,
        parameters: Vec<String>,
        source: impl FnOnce(OperatorIndex) -> S,
    ) -> DataStream<FromSource<S>> {
        let parallelism = self.parallelism();
        let mut details = vec![std::any::type_name::<S::Out>().to_owned()];
        details.extend(parameters);
        let (vertex, operator) = self.build(|builder| {
            let vertex = builder.add_vertex(parallelism);
            (vertex, builder.add_operator(vertex, name, details))
        });
        let pipe = FromSource::new(source(operator));
        DataStream { environment: self.clone(), pipe, vertex, operator }
    }

    /// Adds a source whose split enumerator runs in a hidden subtask.
    fn split_source<S: Source, W: SplitTimeAssigner<S::Out>>(
        &self,
        name: &str,
        parameters: Vec<String>,
        source: S,
        times: W,
    ) -> DataStream<FromSplits<S, W>> {
        let parallelism = self.parallelism();
        let mut details = vec![std::any::type_name::<S::Out>().to_owned()];
        details.extend(parameters);
        let (vertex, operator, pipe) =
            self.build(|builder| add_source(builder, (name, details), parallelism, source, times));
        DataStream { environment: self.clone(), pipe, vertex, operator }
    }
}
