//! Slow, failing and full disks, injected by the preloaded library. When the fault ends, the nemesis restarts servers
//! that exited or had a full disk, as an operator would.

use anyhow::{Context, bail};

use super::injector::Nemesis;
use crate::cluster::Cluster;
use crate::host::Host;
use crate::shim::ControlFileField;

const SLOW_MICROS: u64 = 500_000;

pub(super) struct DiskFaultNemesis {
    /// Control slot that is set to `value` during the fault.
    slot: ControlFileField,
    value: u64,
    /// Slot that counts the affected calls.
    counter: ControlFileField,
    /// Counter value of each host before the fault.
    before: Vec<(Host, u64)>,
}

impl DiskFaultNemesis {
    /// Delays every sync.
    pub(super) fn slow() -> Self {
        Self {
            slot: ControlFileField::DelaySync,
            value: SLOW_MICROS,
            counter: ControlFileField::Delayed,
            before: Vec::new(),
        }
    }

    /// Fails one sync.
    pub(super) fn fails_once() -> Self {
        Self { slot: ControlFileField::FailSync, value: 1, counter: ControlFileField::Failed, before: Vec::new() }
    }

    /// Fails writes with `ENOSPC`.
    pub(super) fn full() -> Self {
        Self { slot: ControlFileField::Full, value: 1, counter: ControlFileField::Failed, before: Vec::new() }
    }
}

impl Nemesis for DiskFaultNemesis {
    fn missing(&self, cluster: &Cluster) -> Option<String> {
        cluster.controls.as_ref().err().cloned()
    }

    fn start(&mut self, cluster: &mut Cluster, targets: &[Host]) -> anyhow::Result<Vec<String>> {
        for host in targets {
            if let Some(end) = cluster.exited(*host)? {
                bail!("cannot inject a disk fault on {host}: its process has exited: {end}");
            }
            let control = cluster.control(*host)?;
            self.before.push((*host, control.get(self.counter)?));
            control.set(self.slot, self.value)?;
        }
        Ok(Vec::new())
    }

    fn stop(&mut self, cluster: &mut Cluster, targets: &[Host]) -> anyhow::Result<Vec<String>> {
        let mut changed = Vec::new();
        for host in targets {
            let control = cluster.control(*host)?;
            control.set(self.slot, 0)?;
            let before = self.before.iter().find(|(known, _)| known == host).map_or(0, |(_, count)| *count);
            let calls = control.get(self.counter)?.saturating_sub(before);
            if calls > 0 {
                changed.push(format!("{calls} calls of {host} failed or waited"));
            }
            let how = match (cluster.exited(*host)?, self.slot) {
                (Some(end), _) => format!("it ended ({end})"),
                // The replica has stopped and raised an alarm; it needs a restart.
                (None, ControlFileField::Full) => "its replica had stopped".to_owned(),
                (None, _) => continue,
            };
            drop(cluster.take(*host));
            cluster.start(*host).with_context(|| format!("start {host} again: {how}"))?;
            changed.push(format!("{host} was started again: {how}"));
        }
        Ok(changed)
    }
}
