//! Measures the processor time of a cluster without jobs.

use std::time::Duration;

use anyhow::Result;
use tidemill_demo::observe::now;

use super::ControlPlaneBench;
use super::figures::SortedSamples;
use crate::usage::processor_time;

const SAMPLE: Duration = Duration::from_secs(1);

pub(super) async fn measure(bench: &ControlPlaneBench) -> Result<String> {
    let mut cluster = bench.cluster("idle", 2, &[]).await?;
    let servers = cluster.layout().running();
    let used = || servers.iter().map(|(_, process)| processor_time(*process)).sum::<Result<Duration>>();
    let mut shares = SortedSamples::default();
    for _ in 0..bench.repetitions {
        let (began, before) = (now(), used()?);
        tokio::time::sleep(SAMPLE).await;
        shares.add(100.0 * used()?.saturating_sub(before).div_duration_f64(now() - began));
    }
    cluster.stop().await?;
    println!("{} idle servers: {shares} % of a core", servers.len());
    Ok(format!("idle {shares} % of a core"))
}
