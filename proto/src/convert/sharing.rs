//! Conversions of zones, priorities and quotas.

use tidemill_model::sharing::{Quota, QuotaUsage};
use tidemill_model::status::{AffectedJob, JobZones, LossEffect, ZoneStatus};

use super::{Error, all, job_id, list, uuid_bytes};
use crate::pb;

impl From<ZoneStatus> for pb::ZoneStatus {
    fn from(zone: ZoneStatus) -> Self {
        let ZoneStatus { name, coordinators, task_managers, slots, loses_quorum, jobs, unreached } = zone;
        Self { name, coordinators, task_managers, slots, loses_quorum, jobs: all(jobs), unreached }
    }
}

impl TryFrom<pb::ZoneStatus> for ZoneStatus {
    type Error = Error;

    fn try_from(zone: pb::ZoneStatus) -> Result<Self, Error> {
        let pb::ZoneStatus { name, coordinators, task_managers, slots, loses_quorum, jobs, unreached } = zone;
        Ok(Self { name, coordinators, task_managers, slots, loses_quorum, jobs: list(jobs)?, unreached })
    }
}

impl From<AffectedJob> for pb::AffectedJob {
    fn from(AffectedJob { id, name, effect }: AffectedJob) -> Self {
        Self { id: uuid_bytes(id.0), name, effect: effect.name().to_owned() }
    }
}

impl TryFrom<pb::AffectedJob> for AffectedJob {
    type Error = Error;

    fn try_from(job: pb::AffectedJob) -> Result<Self, Error> {
        // A later release may know further effects, and each of them restarts the job.
        let effect = LossEffect::ALL.into_iter().find(|it| it.name() == job.effect).unwrap_or(LossEffect::Restarts);
        Ok(Self { id: job_id(&job.id, "AffectedJob.id")?, name: job.name, effect })
    }
}

impl From<JobZones> for pb::JobZones {
    fn from(JobZones { running, copies, is_protected, notes }: JobZones) -> Self {
        Self { running, copies, is_protected, notes }
    }
}

impl From<pb::JobZones> for JobZones {
    fn from(pb::JobZones { running, copies, is_protected, notes }: pb::JobZones) -> Self {
        Self { running, copies, is_protected, notes }
    }
}

impl From<Quota> for pb::Quota {
    fn from(Quota { slots, jobs, priority }: Quota) -> Self {
        Self { slots, jobs, priority: priority.map(|priority| priority.name().to_owned()) }
    }
}

impl TryFrom<pb::Quota> for Quota {
    type Error = Error;

    fn try_from(pb::Quota { slots, jobs, priority }: pb::Quota) -> Result<Self, Error> {
        let priority = priority.map(|name| name.parse().map_err(|_| Error::Missing { field: "Quota.priority" }));
        Ok(Self { slots, jobs, priority: priority.transpose()? })
    }
}

impl From<QuotaUsage> for pb::QuotaUsage {
    fn from(QuotaUsage { user, quota, slots, jobs }: QuotaUsage) -> Self {
        Self { user, quota: Some(quota.into()), slots, jobs }
    }
}

impl TryFrom<pb::QuotaUsage> for QuotaUsage {
    type Error = Error;

    fn try_from(pb::QuotaUsage { user, quota, slots, jobs }: pb::QuotaUsage) -> Result<Self, Error> {
        Ok(Self { user, quota: quota.unwrap_or_default().try_into()?, slots, jobs })
    }
}
