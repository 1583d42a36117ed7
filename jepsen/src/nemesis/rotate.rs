//! Rotates a secured cluster's CA with the command line. An interrupted command is repeated, as an operator would.

use anyhow::Context;

use super::injector::Nemesis;
use crate::cluster::Cluster;
use crate::host::Host;
use crate::process::Process;

const ROTATE: [&str; 2] = ["security", "rotate-ca"];

#[derive(Default)]
pub(super) struct CaRotationNemesis {
    command: Option<Process>,
}

impl Nemesis for CaRotationNemesis {
    fn start(&mut self, cluster: &mut Cluster, _targets: &[Host]) -> anyhow::Result<Vec<String>> {
        self.command = Some(cluster.command(&ROTATE)?);
        Ok(Vec::new())
    }

    fn stop(&mut self, cluster: &mut Cluster, _targets: &[Host]) -> anyhow::Result<Vec<String>> {
        let answer = cluster.answer(self.command.take().context("the command did not start")?).or_else(|_| {
            let command = cluster.command(&ROTATE)?;
            cluster.answer(command)
        })?;
        Ok(vec![answer.trim().to_owned()])
    }
}
