//! Shifts the wall clock that a host's processes read, through the preloaded library. The machine's clock stays.

use super::injector::Nemesis;
use crate::cluster::Cluster;
use crate::host::Host;
use crate::shim::ControlFileField;

pub(super) struct ClockJumpNemesis {
    pub(super) milliseconds: i64,
}

impl Nemesis for ClockJumpNemesis {
    fn missing(&self, cluster: &Cluster) -> Option<String> {
        cluster.controls.as_ref().err().cloned()
    }

    fn start(&mut self, cluster: &mut Cluster, targets: &[Host]) -> anyhow::Result<Vec<String>> {
        for host in targets {
            let control = cluster.control(*host)?;
            control.set(ControlFileField::Shifted, 0)?;
            control.set(ControlFileField::ClockShift, self.milliseconds.saturating_mul(1_000_000).cast_unsigned())?;
        }
        Ok(Vec::new())
    }

    fn stop(&mut self, cluster: &mut Cluster, targets: &[Host]) -> anyhow::Result<Vec<String>> {
        let mut evidence = Vec::new();
        for host in targets {
            let control = cluster.control(*host)?;
            control.set(ControlFileField::ClockShift, 0)?;
            let reads = control.get(ControlFileField::Shifted)?;
            if reads > 0 {
                evidence.push(format!("{host} read a clock that was off by {} ms {reads} times", self.milliseconds));
            }
        }
        Ok(evidence)
    }
}
