//! Facts that are stored or sent within Tidemill's own words, because their structs have no field for them.
//!
//! Postcard stores fields by position, so a stored struct cannot grow without a new format. Only this module parses
//! such words; all other code calls its typed accessors. Earlier releases read the same words, and a job's fingerprint
//! covers its notes, so none of them may change.
//!
//! | facts | hidden in | file |
//! | --- | --- | --- |
//! | a failure's cause | its message | `failure.rs` |
//! | the names and kinds of steps | a vertex's notes and names | `steps.rs` |
//! | the guarantees and alignment of sources and sinks | a vertex's notes | `endpoints.rs` |
//! | priority, warnings, request, deployment, defaults, changed options | a program's variables | `recorded.rs` |
//! | a SQL script and its warnings | a program's arguments | `script.rs` |
//! | a checkpoint's timeout, and the alarms and refusals of earlier releases | messages | `messages.rs` |

mod endpoints;
mod failure;
mod messages;
mod recorded;
mod script;
mod steps;

pub use endpoints::{Endpoint, REPEATED_PARTS, ROLLING_NOTE, aligned_note};
pub use failure::{CANNOT_REACH, FailureCause, MEMORY_LIMIT, NOT_RESUMED, QUOTED_OUTPUT, TAKEN_OVER};
pub use script::{SQL_JOB_MARK, with_script};
pub use steps::{ENUMERATOR, ERRORS_UID_START, StepKind, StepRole};
