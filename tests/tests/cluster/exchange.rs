//! Serialization failures in exchanges between task managers.

use std::path::Path;

use anyhow::Result;
use tidemill::cli::local_cluster::ProcessName;
use tidemill_tests::cluster::TestCluster;

use crate::JOB;

#[tokio::test]
async fn unserializable_record_error_names_type_and_channel() -> Result<()> {
    let settings = ["restart-strategy.type=none"];
    let cluster = TestCluster::start(1, 2, 1, &settings).await?;
    for (number, reason) in [("1", "odd numbers are not written"), ("2", "2 modulo 4 is not read")] {
        let arguments = ["unencodable", number, "-p", "2", "-D", settings[0]];
        let ended = cluster.submit(Path::new(JOB), &arguments).await?.wait().await?;
        assert_eq!(ended.code, Some(1));
        assert!(ended.stderr.contains(reason) && ended.stderr.contains("Unencodable"), "{}", ended.stderr);
        assert!(ended.stderr.contains("on channel e0["), "{}", ended.stderr);
        assert!(ended.stderr.contains("to \"Reader"), "{}", ended.stderr);
    }
    let [first, second] = [1, 2].map(|number| cluster.metrics(ProcessName::TaskManager(number)));
    let metrics = first.await? + &second.await?;
    for kind in ["invalid input", "data connection lost"] {
        let count = format!("tidemill_taskmanager_attempts_failed_total{{kind=\"{kind}\"}} ");
        let counted = metrics.lines().any(|line| line.strip_prefix(&count).is_some_and(|count| count != "0"));
        assert!(counted, "{count} in\n{metrics}");
    }
    Ok(())
}
