//! Workload of reads, writes, swaps and appends on the registers and lists of the chaos API.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use super::PhaseAndStopSignal;
use crate::client::{Client, Request};
use crate::history::CallKind;
use crate::seed::RandomStream;

/// Operations per key, register and list combined; few enough to check quickly.
const OPS_PER_KEY: u32 = 100;

/// The current key, shared so that the workers' operations conflict.
#[derive(Debug, Clone, Default)]
pub struct SharedRegisterKey {
    current: Arc<Mutex<ActiveRegisterKey>>,
}

#[derive(Debug, Default)]
struct ActiveRegisterKey {
    phase: String,
    key: u32,
    used: u32,
    next_value: i64,
    /// Last known value, which swaps expect so that they often succeed; `None`: not written yet.
    last: Option<i64>,
}

struct RegisterWrite {
    key: String,
    value: i64,
    last: Option<i64>,
}

impl SharedRegisterKey {
    /// Returns the key for the next operation and a unique value.
    fn take(&self, phase: &str) -> RegisterWrite {
        let mut current = self.current.lock().unwrap_or_else(PoisonError::into_inner);
        if current.phase != phase || current.used >= OPS_PER_KEY {
            phase.clone_into(&mut current.phase);
            current.key += 1;
            current.used = 0;
            current.last = None;
        }
        current.used += 1;
        current.next_value += 1;
        RegisterWrite { key: format!("k{}", current.key), value: current.next_value, last: current.last }
    }

    fn written(&self, key: &str, value: i64) {
        let mut current = self.current.lock().unwrap_or_else(PoisonError::into_inner);
        if format!("k{}", current.key) == key {
            current.last = Some(value);
        }
    }
}

/// Runs one worker until the stage is over, pausing about `pace` between operations.
pub async fn run(
    mut client: Client,
    stage: PhaseAndStopSignal,
    keys: SharedRegisterKey,
    mut chance: RandomStream,
    pace: Duration,
) {
    while !stage.is_over() {
        let phase = stage.phase();
        let RegisterWrite { key, value, last } = keys.take(&phase);
        let kind = match chance.below(20) {
            0..6 => CallKind::Read,
            6..11 => CallKind::Write { value },
            11..15 => CallKind::Cas { expect: last, value },
            15..18 => CallKind::Append { value },
            _ => CallKind::ReadList,
        };
        let writes = matches!(kind, CallKind::Write { .. } | CallKind::Cas { .. });
        if client.call(&phase, &key, Request::Chaos(kind)).await && writes {
            keys.written(&key, value);
        }
        tokio::time::sleep(pace.mul_f64(0.5 + chance.unit())).await;
    }
}
