//! Has the leader write backups on a schedule (`coordinator.backup.*`).
//!
//! Each is `CLUSTER_ID/scheduled-UNIX_MILLISECONDS.backup`. So a new leader continues the schedule from the folder alone,
//! and retention touches no other backups. A follower writes a backup that is long overdue, because the leader alone
//! may lack the folder.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use tidemill_model::mutant::{self, Mutant};
use tidemill_model::time::Timestamp;
use tidemill_proto::pb;
use tidemill_storage::{CheckpointStorage, JobStorage, RetryBudget};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use crate::runtime::leader::LeaderHandle;
use crate::runtime::raft::HealthAlarm;
use crate::runtime::server::node::{Node, Replica};
use crate::runtime::server::settings::BackupSchedule;

const RETRY: Duration = Duration::from_secs(10);

/// Time after which a backup that has not ended raises the alarm, unless the interval is shorter.
const DURATION_MAX: Duration = Duration::from_secs(300);

const PREFIX: &str = "scheduled-";
const SUFFIX: &str = ".backup";

pub(crate) async fn back_up_regularly(node: Arc<Node>, replica: Replica) {
    let Some(schedule) = &node.settings().backups else { return };
    let mut leader = replica.leader.clone();
    loop {
        let handle = leader.borrow_and_update().clone();
        let writer = BackupWriter { node: &node, replica: &replica, handle, schedule };
        tokio::select! {
            changed = leader.changed() => if changed.is_err() {
                return;
            },
            () = writer.run() => {}
        }
        replica.log.note_concern(HealthAlarm::Backup, None);
        node.health.backed_up.send_replace(None);
    }
}

struct BackupWriter<'a> {
    node: &'a Node,
    replica: &'a Replica,
    /// `None` on a follower.
    handle: Option<LeaderHandle>,
    schedule: &'a BackupSchedule,
}

impl BackupWriter<'_> {
    async fn run(&self) {
        let limit = self.time_limit();
        if self.handle.is_none() {
            // A leader gets the time for its own backup, also in a new cluster.
            sleep(limit).await;
        }
        loop {
            let overdue = async {
                sleep(limit).await;
                self.set_alarm(Some(format!("writing takes over {limit:?}")));
                std::future::pending().await
            };
            let outcome = tokio::select! {
                outcome = self.back_up_if_due() => outcome,
                never = overdue => never,
            };
            self.set_alarm(outcome.as_ref().err().map(ToString::to_string));
            sleep(outcome.unwrap_or(RETRY.min(self.schedule.interval))).await;
        }
    }

    fn time_limit(&self) -> Duration {
        self.schedule.interval.clamp(RETRY, DURATION_MAX)
    }

    fn now(&self) -> Timestamp {
        self.handle.as_ref().map_or_else(|| self.node.clock().wall(), LeaderHandle::time)
    }

    fn set_alarm(&self, reason: Option<String>) {
        let reason = reason.filter(|_| self.handle.is_some());
        let name = &self.node.own().name;
        let directory = &self.schedule.directory;
        let alarm = |reason| format!("coordinator {name} cannot write an overdue backup to {directory}: {reason}");
        self.replica.log.note_concern(HealthAlarm::Backup, reason.map(alarm));
    }

    /// Returns the time until the next backup is due.
    async fn back_up_if_due(&self) -> anyhow::Result<Duration> {
        let directory = self.schedule.directory.clone();
        // Created here, the folder could be on this machine's own disk, under a missing mount.
        let is_absent = spawn_blocking(move || CheckpointStorage::is_absent_folder(&directory)).await?;
        anyhow::ensure!(!is_absent, "the folder does not exist; create or mount it on every coordinator");
        let folder = CheckpointStorage::at(&self.schedule.directory, RetryBudget::Long)?
            .subfolder(&self.replica.cluster.to_string());
        let files = folder.list().await?.into_iter();
        let now = self.now();
        let time_of = |name: &str| name.strip_prefix(PREFIX)?.strip_suffix(SUFFIX)?.parse().ok().map(Timestamp);
        let mut backups: BTreeMap<Timestamp, String> =
            files.filter_map(|(name, _)| Some((time_of(&name)?, name))).collect();
        // A name from a wrong clock must neither stop the schedule nor displace real backups.
        backups.retain(|time, _| time.since(now) <= self.time_limit());
        let mut newest = backups.keys().next_back().copied();
        self.node.health.backed_up.send_replace(newest);

        let period = self.schedule.interval + if self.handle.is_some() { Duration::ZERO } else { self.time_limit() };
        if newest.is_none_or(|newest| now.since(newest) >= period) {
            let name = format!("{PREFIX}{}{SUFFIX}", now.0);
            self.write(&folder, &name).await?;
            tracing::info!(folder = folder.url(), name, "wrote a scheduled backup");
            backups.insert(now, name);
            newest = Some(now);
            self.node.health.backed_up.send_replace(newest);
        }

        // A follower cannot tell whether an unfinished file is still being written.
        let mut surplus = if self.handle.is_some() { folder.list_unfinished().await? } else { Vec::new() };
        surplus.retain(|name| name.starts_with(PREFIX));
        if !mutant::active(Mutant::BackupsPileUp) {
            surplus.extend(backups.into_values().rev().skip(self.schedule.retained));
        }
        folder.delete(&surplus).await?;
        Ok(period.saturating_sub(self.now().since(newest.unwrap_or(now))))
    }

    async fn write(&self, folder: &JobStorage, name: &str) -> anyhow::Result<()> {
        let reason = |status: tonic::Status| anyhow::Error::msg(status.message().to_owned());
        let consistency = pb::ReadConsistency::Linearizable;
        let view = self.node.read(consistency.into(), consistency).await.map_err(reason)?;
        let mut chunks = self.node.backup(&view).await.map_err(reason)?;
        folder.create_private().await?;
        let mut file = folder.create(name).await?;
        while let Some(chunk) = chunks.next().await {
            file.write(chunk.map_err(reason)?.data).await?;
        }
        file.finish().await?;
        Ok(())
    }
}
