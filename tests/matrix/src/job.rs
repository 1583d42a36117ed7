//! The job program: builds and executes the row named on the command line.

use std::cell::Cell;
use std::fmt::Debug;
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use tidemill::{BoxedStream, DataStream, Environment, JobExecutionResult, Pipe, WatermarkStrategy};

use crate::events::{DISORDER_MS, Event, Events, LaggingWatermarks};
use crate::halt::{MidInputAction, MidInputPause};
use crate::held_lines::HeldLines;
use crate::rows::row;
use crate::slow_result::SlowResult;
use crate::valve::MidInputThrottle;

/// First argument that selects the job role.
pub(crate) const JOB: &str = "job";

/// Output folder of a row, with one subfolder per stage.
pub(crate) const OUTPUT: &str = "output";

/// Stage name of the job that resumes from a savepoint, or of the only job.
pub(crate) const LAST: &str = "last";

/// Stage names of a job whose snapshots are recorded, and of a job that restores one of them.
pub(crate) const RECORDING: &str = "recording";
pub(crate) const RESTORING: &str = "restoring";

/// File with the number of splits that will pause.
pub(crate) const WAITING: &str = "waiting";

/// Rolling limits, small enough to produce several parts without delay.
const PART_BYTES: u64 = 2_000;
const PART_INTERVAL: Duration = Duration::from_millis(20);

/// The context in which a row builds its job.
pub(crate) struct Job {
    pub(crate) env: Environment,
    /// Folder for input, output and marker files.
    pub(crate) folder: PathBuf,
    pub(crate) middle: MidInputAction,
    /// Name that distinguishes the jobs before and after a savepoint.
    stage: String,
    /// Number of splits that pause at the midpoint.
    waiting: Cell<u32>,
}

/// Runs the job that the command line describes: `job ROW FOLDER STAGE MIDDLE`, and Tidemill's own arguments.
pub(crate) fn run() -> Result<()> {
    let env = Environment::from_args()?;
    let [_, name, folder, stage, in_the_middle] = env.args() else {
        bail!("expected `{JOB} ROW FOLDER STAGE MIDDLE`, got {:?}", env.args())
    };
    let middle = MidInputAction::of_name(in_the_middle).with_context(|| format!("what is {in_the_middle:?}?"))?;
    let run = row(name).with_context(|| format!("find row {name:?}"))?.run;
    let folder = folder.into();
    let stage = stage.clone();
    run(&Job { env, folder, middle, stage, waiting: Cell::new(0) })
}

impl Job {
    /// Adds a source of timestamped events with `name` as its uid.
    pub(crate) fn events(&self, name: &str) -> DataStream<impl Pipe<Out = Event> + use<>> {
        let times = WatermarkStrategy::new(|event: &Event| event.time, LaggingWatermarks::by(DISORDER_MS));
        let source = Events { halt: self.halt(name, self.env.parallelism()) };
        self.env.from_source_with_watermarks(source, times).uid(name)
    }

    /// Registers a source with `parts` splits that pause at the midpoint.
    pub(crate) fn halt(&self, source: &str, parts: u32) -> MidInputPause {
        self.waiting.set(self.waiting.get() + parts);
        MidInputPause { middle: self.middle, folder: self.folder.clone(), source: source.to_owned() }
    }

    /// Throttles a source that cannot pause, if the job is to be interrupted.
    pub(crate) fn slowly<P: Pipe>(
        &self,
        source: &str,
        records: DataStream<P>,
    ) -> DataStream<impl Pipe<Out = P::Out> + use<P>> {
        records.process(MidInputThrottle::new(self.halt(source, 1))).uid(&format!("{source}-valve"))
    }

    /// Returns the folder from which the runner reads the result.
    pub(crate) fn output(&self) -> PathBuf {
        self.folder.join(OUTPUT).join(&self.stage)
    }

    /// Writes records as lines, and runs the job.
    pub(crate) fn write<P: Pipe<Out: Debug>>(&self, results: DataStream<P>) -> Result<()> {
        let mut slow = SlowResult::of(self);
        self.write_lines(results.map(move |record| slow.text(&record)).boxed())
    }

    fn write_lines(&self, mut lines: BoxedStream<String>) -> Result<()> {
        if [RECORDING, RESTORING].contains(&self.stage.as_str()) {
            lines = lines.process(HeldLines::default()).uid("held lines").boxed();
        }
        if self.stage == RECORDING {
            lines.discard();
        } else {
            lines.write_as_text(self.output()).uid("output");
        }
        self.run().map(drop)
    }

    /// Writes records as lines to rolling files, and runs the job.
    pub(crate) fn write_in_parts<P: Pipe<Out: Debug>>(&self, results: DataStream<P>) -> Result<()> {
        let lines = results.map(|record| format!("{record:?}"));
        lines.write_as_text(self.output()).uid("output").rolling(PART_BYTES, PART_INTERVAL);
        self.run().map(drop)
    }

    /// Writes result lines from the client.
    pub(crate) fn save(&self, lines: &[String]) -> Result<()> {
        fs::create_dir_all(self.output())?;
        Ok(fs::write(self.output().join("saved"), lines.join("\n"))?)
    }

    pub(crate) fn run(&self) -> Result<JobExecutionResult> {
        fs::write(self.folder.join(WAITING), self.waiting.get().to_string())?;
        Ok(self.env.execute("matrix")?)
    }
}
