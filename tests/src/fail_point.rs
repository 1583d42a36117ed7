//! Sets fail points in a test cluster, and proves that they fired.

use std::path::PathBuf;

use anyhow::Result;
use tidemill_cli::local_cluster::ProcessName;
use tidemill_test_servers::{http, poll};

use crate::cluster::TestCluster;

/// A fail point that is set, with the file to which it adds a line each time it fires.
#[must_use = "a test proves nothing unless its fail point fires; call `until_fired`"]
pub struct ArmedFailPoint {
    point: String,
    firings: PathBuf,
}

impl ArmedFailPoint {
    /// Waits until the point has fired at least `times` in all its processes together.
    pub async fn until_fired(self, times: usize) -> Result<()> {
        let has_fired = async || (std::fs::read_to_string(&self.firings).ok()?.lines().count() >= times).then_some(());
        poll(&format!("the fail point {} has fired {times} times", self.point), has_fired).await
    }
}

impl TestCluster {
    /// Sets an action whose last step is a fault. Executors inherit their task manager's actions when they start.
    pub fn set_fail_point(&self, processes: &[ProcessName], point: &str, action: &str) -> Result<ArmedFailPoint> {
        let firings = tempfile::NamedTempFile::with_prefix_in(point, self.path(""))?.into_temp_path().keep()?;
        self.send_action(processes, point, &format!("{action}@{}", firings.display()))?;
        Ok(ArmedFailPoint { point: point.to_owned(), firings })
    }

    pub fn clear_fail_point(&self, processes: &[ProcessName], point: &str) -> Result<()> {
        self.send_action(processes, point, "off")
    }

    fn send_action(&self, processes: &[ProcessName], point: &str, action: &str) -> Result<()> {
        for &process in processes {
            let address = self.processes.http_address(process)?;
            http::body(http::send(&address, &format!("PUT /failpoints/{point}"), action.as_bytes())?)?;
        }
        Ok(())
    }
}
