//! The quotas in force, and their use.

use serde::Serialize;

use crate::sharing::{Priority, QuotaDetails, QuotaUsage};

#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Quotas {
    /// The default quota and then each user's; for a submitter, only the own. An unsecured cluster has none.
    quotas: Vec<QuotaInForce>,
}

#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
struct QuotaInForce {
    /// Null for the default quota.
    user: Option<String>,
    /// The slots that the user's active jobs need.
    slots: u32,
    /// Null for no limit.
    slots_max: Option<u32>,
    /// The number of the user's active jobs.
    jobs: u32,
    /// Null for no limit.
    jobs_max: Option<u32>,
    priority_max: String,
    /// Whether a job with the restart strategy `none` keeps its slots against higher priorities.
    keeps_slots: bool,
}

impl From<Vec<QuotaDetails>> for Quotas {
    fn from(all: Vec<QuotaDetails>) -> Self {
        let quotas = all.into_iter().map(|details| {
            let QuotaUsage { user, quota, slots, jobs } = details.usage;
            QuotaInForce {
                user,
                slots,
                slots_max: quota.slots,
                jobs,
                jobs_max: quota.jobs,
                priority_max: quota.priority.unwrap_or(Priority::High).to_string(),
                keeps_slots: details.keeps_slots != Some(false),
            }
        });
        Self { quotas: quotas.collect() }
    }
}
