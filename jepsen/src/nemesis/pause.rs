//! Pauses processes with SIGSTOP and resumes them with SIGCONT; their connections stay open.

use anyhow::Context;
use rustix::process::Signal;

use super::injector::Nemesis;
use crate::cluster::Cluster;
use crate::host::Host;
use crate::process::procfs::{self, PidAndStartTime, Stat};
use crate::schedule::Fault;

pub(super) struct PauseNemesis {
    fault: Fault,
    paused: Vec<PidAndStartTime>,
}

impl PauseNemesis {
    pub(super) fn new(fault: Fault) -> Self {
        Self { fault, paused: Vec::new() }
    }

    fn pause(&mut self, host: Host, process: PidAndStartTime) -> anyhow::Result<String> {
        self.paused.push(process);
        process.signal(Signal::STOP);
        process.until_state(Some('T')).map(|()| format!("{host} (process {}) in state T", process.id))
    }
}

impl Nemesis for PauseNemesis {
    fn start(&mut self, cluster: &mut Cluster, targets: &[Host]) -> anyhow::Result<Vec<String>> {
        let mut evidence = Vec::new();
        for &host in targets {
            if self.fault == Fault::PauseExecutor {
                let (host, executors) = cluster.executors(host)?;
                evidence.extend(executors.into_iter().flat_map(|executor| self.pause(host, executor)));
                continue;
            }
            let server = cluster.process(host).and_then(|process| Stat::read(process.id));
            let server = server.with_context(|| format!("pause {host}: nothing runs there"))?.key;
            evidence.push(self.pause(host, server)?);
            if self.fault == Fault::Freeze {
                // An executor may exit at any time.
                evidence.extend(procfs::children(server.id).into_iter().flat_map(|child| self.pause(host, child)));
            }
        }
        Ok(evidence)
    }

    fn stop(&mut self, _cluster: &mut Cluster, _targets: &[Host]) -> anyhow::Result<Vec<String>> {
        // Executors wake first, so that they run before their task manager can stop them.
        self.paused.drain(..).rev().for_each(|process| process.signal(Signal::CONT));
        Ok(Vec::new())
    }
}
