//! The programs that a cluster stores.

use serde::Serialize;

use crate::status::StoredPrograms;

#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Programs {
    /// The least recently used first.
    programs: Vec<Program>,
    budget_bytes: u64,
}

#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
struct Program {
    sha256: String,
    /// The executable's file name; empty if no known job has run it.
    name: String,
    size_bytes: u64,
    last_used_ms: u64,
    /// The ids of the active jobs that need the program.
    needed_by: Vec<String>,
}

impl From<StoredPrograms> for Programs {
    fn from(stored: StoredPrograms) -> Self {
        let programs = stored.programs.into_iter().map(|it| Program {
            sha256: it.id.to_string(),
            name: it.name,
            size_bytes: it.size_bytes,
            last_used_ms: it.last_used.0,
            needed_by: it.needed_by.iter().map(ToString::to_string).collect(),
        });
        Self { programs: programs.collect(), budget_bytes: stored.budget_bytes }
    }
}
