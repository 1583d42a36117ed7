//! The coordinators' responses to a status query.

use std::collections::BTreeMap;

use tidemill_model::id::ClusterId;

use tidemill_job_client::{self as job_client, Alarm, AlarmCode, ClusterStatus};

/// Status response of each coordinator, by address.
pub(super) type Answers = Vec<(String, Result<ClusterStatus, job_client::Error>)>;

/// Returns the leader's status. If several coordinators claim leadership, the highest epoch wins.
pub(super) fn leading(answers: &Answers) -> Option<&ClusterStatus> {
    let statuses = answers.iter().filter_map(|(_, answer)| answer.as_ref().ok());
    statuses.filter(|status| status.from_leader()).max_by_key(|status| status.epoch)
}

/// Lists the coordinators' alarms, each with the address of the first that reports it.
pub(super) fn alarms(answers: &Answers) -> Vec<(&String, &Alarm)> {
    let reports = answers.iter().filter_map(|(address, answer)| Some((address, answer.as_ref().ok()?)));
    Alarm::distinct(reports.map(|(address, status)| (address, &status.alarm_details[..])))
}

/// Returns an alarm if the responses come from more than one cluster.
pub(super) fn several_clusters(answers: &Answers) -> Option<Alarm> {
    let mut clusters: BTreeMap<ClusterId, Vec<&str>> = BTreeMap::new();
    for (address, answer) in answers {
        if let Ok(status) = answer {
            clusters.entry(status.cluster).or_default().push(address);
        }
    }
    let described =
        clusters.iter().map(|(cluster, addresses)| format!("{} of cluster {cluster}", addresses.join(", ")));
    let described: Vec<String> = described.collect();
    (described.len() > 1).then(|| {
        let reason = format!(
            "cannot use coordinators of several clusters: {}; name those of one cluster, and check coordinator.join",
            described.join("; ")
        );
        Alarm::new(AlarmCode::SeveralClusters, None, reason)
    })
}
