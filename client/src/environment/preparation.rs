//! Turns the data flow of an `execute` call into a job, as the process's role demands.

use std::sync::Arc;

use tidemill_dataflow::flow::{Flow, FlowBuilder};
use tidemill_dataflow::process::look_ahead;
use tidemill_model::id::JobId;
use tidemill_model::job::{JobSettings, JobSpec, Program, RuntimeMode, StateBackend};
use tidemill_model::protocol::PlanningRun;
use tidemill_storage::CheckpointStorage;
use uuid::Uuid;

use super::Environment;
use crate::error::Error;
use crate::job_handle::PreparedJob;
use crate::notice::{dropped_checkpoints, unconfirmed_input, unseen_output};
use crate::role::{BuiltJob, ProgramRole};
use crate::submission::Submission;
use crate::{role, savepoint};

impl Environment {
    /// Takes the data flow built so far.
    fn take_flow(&self) -> Result<Arc<Flow>, Error> {
        let builder = FlowBuilder::new(self.inner.counters.clone());
        let (builder, runtime_mode) = {
            let mut state = self.state();
            (std::mem::replace(&mut state.builder, builder), state.runtime_mode)
        };
        let flow = builder.build(runtime_mode).map_err(Error::from).and_then(|flow| self.with_key_groups(flow));
        let flow = flow.inspect_err(|error| self.state().role.refuse(error))?;
        Ok(Arc::new(self.with_executor_options(flow)))
    }

    /// Sets each vertex's number of key groups. Executors copy the numbers from the graph that the client submitted.
    pub(crate) fn with_key_groups(&self, mut flow: Flow) -> Result<Flow, Error> {
        let execute_index = self.execute_index();
        match &self.state().role {
            // The flow of an earlier job does not run.
            ProgramRole::Executor(Some(role)) if role::earlier_result(role, execute_index).is_some() => {}
            ProgramRole::Executor(Some(role)) if role.plans_new_job() => {
                savepoint::set_key_groups(&mut flow, self.inner.key_groups, self.inner.settings.savepoint.as_ref())?;
            }
            ProgramRole::Executor(Some(role)) if role.plans() => {
                flow.keep_key_groups(&role.spec().graph, self.inner.key_groups)?
            }
            ProgramRole::Executor(Some(role)) => {
                let submitted = &role.spec().graph;
                flow.set_key_groups(|vertex| Some(submitted.vertex(vertex.id)?.max_parallelism))?;
            }
            role @ (ProgramRole::Embedded | ProgramRole::Client { .. }) => {
                let restore = self.inner.settings.savepoint.as_ref();
                match savepoint::set_key_groups(&mut flow, self.inner.key_groups, restore) {
                    // The key may have a job already. Otherwise the submission reads the savepoint again, and fails.
                    Err(Error::Submission(_)) if matches!(role, ProgramRole::Client { key: Some(_), .. }) => {}
                    result => result?,
                }
            }
            ProgramRole::Executor(None) | ProgramRole::Plan | ProgramRole::LookingAhead => {}
        }
        Ok(flow)
    }

    /// Builds a job with these options, as `key=value`, and discards it. Nothing runs, and nothing is printed.
    ///
    /// ```
    /// let checked = tidemill::Environment::check_job(&[], |env| {
    ///     env.from_collection(vec![1]).discard();
    ///     Ok(())
    /// });
    /// assert!(checked.is_ok());
    /// ```
    ///
    /// # Errors
    /// The options contradict each other, `build` fails, or [`execute`](Self::execute) would refuse its data flow.
    pub fn check_job(
        options: &[String],
        build: impl FnOnce(&Self) -> Result<(), crate::UserError>,
    ) -> Result<(), crate::UserError> {
        let words = options.iter().flat_map(|option| ["-D".to_owned(), option.clone()]);
        let env = Self::new(tidemill_model::arguments::Arguments::parse(words)?, None, true)?;
        build(&env)?;
        Ok(env.take_flow().map(drop)?)
    }

    /// Turns the data flow into a job. An executor runs its own job here, and does not return.
    pub(super) fn prepare(&self, name: &str, execute_index: u32) -> Result<PreparedJob, Error> {
        look_ahead::meet_job();
        let flow = self.take_flow()?;
        let checkpointing = self.inner.settings.checkpointing.clone().filter(|_| flow.mode() != RuntimeMode::Batch);
        let settings = JobSettings { runtime_mode: flow.mode(), checkpointing, ..self.inner.settings.clone() };
        if cfg!(not(feature = "rocksdb")) && settings.state_backend != StateBackend::Heap {
            self.state().role.refuse(&Error::NoRocksDb);
            return Err(Error::NoRocksDb);
        }
        let mut state = self.state();
        if state.role.starts_jobs() {
            if settings.checkpointing.is_some() {
                flow.check_uids().map_err(Error::from).inspect_err(|error| state.role.refuse(error))?;
            }
            let dropped = dropped_checkpoints(name, &self.inner.settings, &settings);
            let warnings = [dropped, unconfirmed_input(name, &flow, &settings)].into_iter().flatten();
            warnings.chain(unseen_output(name, &flow)).for_each(|warning| eprintln!("{warning}"));
        }
        if let Some(checkpointing) = &settings.checkpointing
            && matches!(state.role, ProgramRole::Client { .. })
        {
            // Coordinators check the storage itself. This checks that the job's executors support the URL, too.
            CheckpointStorage::check_url(&checkpointing.directory)?;
        }
        let mut shipped = state.values.take_variables();
        self.inner.priority.record(&mut shipped);
        let arguments = state.executor_arguments.clone();
        match &mut state.role {
            ProgramRole::Plan => {
                print!("{}", flow.graph());
                std::process::exit(0)
            }
            role @ (ProgramRole::Executor(_) | ProgramRole::LookingAhead) => {
                let run =
                    PlanningRun { job_name: name.to_owned(), variables: shipped, arguments, warnings: Vec::new() };
                let job = BuiltJob { execute_index, flow, settings, run, counters: self.inner.counters.names() };
                role.run_as_executor(job).map(PreparedJob::Earlier)
            }
            ProgramRole::Client { coordinators, timeout, detached, key, variables } => {
                shipped.extend(variables.clone());
                let submission = Submission {
                    defaults: self.inner.defaults.clone(),
                    coordinators: coordinators.clone(),
                    name: name.to_owned(),
                    flow,
                    settings,
                    execute_index,
                    timeout: *timeout,
                    detached: *detached,
                    key: key.clone(),
                    variables: shipped,
                    earlier_results: state.awaited.fill(&state.results)?,
                };
                Ok(PreparedJob::Submitted(Box::new(submission)))
            }
            ProgramRole::Embedded => {
                let id = JobId(Uuid::now_v7());
                let graph = flow.graph().clone();
                let spec = JobSpec { id, name: name.to_owned(), graph, program: Program::InProcess, settings };
                Ok(PreparedJob::Embedded(Box::new(spec), flow))
            }
        }
    }
}
