//! K1: the operations on every register and every job are linearizable.

use std::collections::{BTreeMap, BTreeSet};

use super::models::{Job, Register};
use super::verdict::Verdict;
use super::wgl::{self, LinearizabilityVerdict, Model, Operation};
use crate::history::{Answer, CallKind, Op, Outcome};

/// Limit on search steps per key, about ten seconds.
const STEPS_MAX: u64 = 3_000_000;
/// Number of calls shown before a violation.
const CONTEXT: usize = 12;

type Part = Vec<(Op, Operation<CallKind, Answer>)>;

pub fn check(history: &[Op], phase: &str) -> Verdict {
    let mut registers = partition(history, phase, is_register);
    registers.values_mut().for_each(settle);
    let jobs = jobs(history, phase);
    let operations: usize = registers.values().chain(jobs.values()).map(Vec::len).sum();
    if operations == 0 {
        return Verdict::unknown("no operation was recorded");
    }
    let keys = registers.len() + jobs.len();
    let good = Verdict::valid(format!("{operations} operations on {keys} keys are linearizable"));
    let registers = registers.iter().map(|(key, part)| judge(&Register, key, part));
    let jobs = jobs.iter().map(|(key, part)| judge(&Job, key, part));
    registers.chain(jobs).flatten().fold(good, Verdict::worst)
}

/// Returns `None` if the key's operations are linearizable.
fn judge<M: Model<Input = CallKind, Output = Answer>>(model: &M, key: &str, part: &Part) -> Option<Verdict> {
    let operations: Vec<_> = part.iter().map(|(_, operation)| operation.clone()).collect();
    match wgl::check(model, &operations, STEPS_MAX) {
        LinearizabilityVerdict::Linearizable => None,
        LinearizabilityVerdict::Exhausted => {
            Some(Verdict::unknown(format!("{key}: no order found in {STEPS_MAX} steps")))
        }
        LinearizabilityVerdict::Not { longest, stuck } => {
            let shown: Vec<&Op> = longest.iter().rev().take(CONTEXT).rev().map(|&index| &part[index].0).collect();
            let stuck = &part[stuck].0;
            let between = (shown.first().map_or(stuck.call, |op| op.call.min(stuck.call)), stuck.latest());
            let mut ops: Vec<String> = shown.into_iter().map(describe).collect();
            ops.push(format!("then nowhere: {}", describe(stuck)));
            let why = format!("{key}: no order explains {}", describe(stuck));
            Some(Verdict::invalid(why, ops, between))
        }
    }
}

/// Formats a call as one line.
pub fn describe(op: &Op) -> String {
    let result = match &op.outcome {
        Outcome::Ok { output } => format!("{output:?}"),
        Outcome::Fail { error } => format!("fail ({error})"),
        Outcome::Info { error } => format!("unknown ({error})"),
    };
    format!("client {} at {}: {:?} {} = {result}", op.client, op.node, op.call_kind, op.key)
}

/// Resolves writes with an unknown outcome, provided that each value has a single writer.
///
/// If no answer contains the value, the write is removed, which changes no answer. Otherwise the write took effect
/// before the first such answer. Every answer reports the value it saw, including failed swaps, so nothing else can
/// depend on the write. Without this step, the search is exponential in the number of such writes.
fn settle(part: &mut Part) {
    let mut writers: BTreeMap<i64, usize> = BTreeMap::new();
    let mut shown: BTreeMap<i64, u64> = BTreeMap::new();
    for (op, _) in part.iter() {
        if let Some(value) = written(&op.call_kind) {
            *writers.entry(value).or_default() += 1;
        }
        let seen = match (&op.call_kind, op.outcome.answer()) {
            (_, Some(Answer::Value(value) | Answer::Mismatch(value))) => *value,
            (CallKind::Cas { expect, .. }, Some(Answer::Swapped(true))) => *expect,
            // A failed swap that does not report the current value may depend on any write.
            (_, Some(Answer::Swapped(false))) => return,
            (_, _) => None,
        };
        if let Some(value) = seen {
            let first = shown.entry(value).or_insert(u64::MAX);
            *first = op.latest().min(*first);
        }
    }
    if writers.values().any(|count| *count > 1) {
        return;
    }
    // If the value of an unanswered swap was observed, the swap succeeded and so observed its expected value.
    let swaps: Vec<(i64, i64)> = part.iter().filter_map(|(op, _)| unanswered_swap(op)).collect();
    while let Some((expect, first)) = swaps.iter().find_map(|(expect, value)| {
        let first = *shown.get(value)?;
        (*shown.get(expect).unwrap_or(&u64::MAX) > first).then_some((*expect, first))
    }) {
        shown.insert(expect, first);
    }
    part.retain_mut(|(op, operation)| {
        let Some(value) = written(&op.call_kind).filter(|_| !op.is_ok()) else { return true };
        let Some(first) = shown.get(&value) else { return false };
        operation.latest = *first;
        true
    });
}

/// Returns the expected and new values of an unanswered swap, or `None` for other calls.
fn unanswered_swap(op: &Op) -> Option<(i64, i64)> {
    if let CallKind::Cas { expect: Some(expect), value } = op.call_kind
        && !op.is_ok()
    {
        return Some((expect, value));
    }
    None
}

fn written(kind: &CallKind) -> Option<i64> {
    if let CallKind::Write { value } | CallKind::Cas { value, .. } = kind { Some(*value) } else { None }
}

fn is_register(kind: &CallKind) -> bool {
    match kind {
        CallKind::Read | CallKind::Write { .. } | CallKind::Cas { .. } => true,
        CallKind::Append { .. }
        | CallKind::ReadList
        | CallKind::Submit
        | CallKind::Cancel
        | CallKind::Get
        | CallKind::List => false,
    }
}

fn is_job(kind: &CallKind) -> bool {
    matches!(kind, CallKind::Submit | CallKind::Cancel | CallKind::Get)
}

fn partition(history: &[Op], phase: &str, belongs: fn(&CallKind) -> bool) -> BTreeMap<String, Part> {
    let mut parts: BTreeMap<String, Part> = BTreeMap::new();
    for op in history.iter().filter(|op| op.phase == phase && belongs(&op.call_kind) && op.counts()) {
        parts.entry(op.key.clone()).or_default().push((op.clone(), operation(op)));
    }
    parts
}

fn operation(op: &Op) -> Operation<CallKind, Answer> {
    let output = op.outcome.answer().cloned();
    Operation { call: op.call, latest: op.latest(), input: op.call_kind.clone(), output }
}

/// Groups operations by job. A `List` becomes one `Get` per job over the same interval. That is weaker than an atomic
/// listing; K2 checks the rest.
fn jobs(history: &[Op], phase: &str) -> BTreeMap<String, Part> {
    let mut parts = partition(history, phase, is_job);
    // Ignores jobs that were never submitted.
    let submitted: BTreeSet<&str> =
        history.iter().filter(|op| op.call_kind == CallKind::Submit).map(|op| op.key.as_str()).collect();
    parts.retain(|key, _| submitted.contains(key.as_str()));
    for list in history.iter().filter(|op| op.call_kind == CallKind::List) {
        let Some(Answer::Jobs(statuses)) = list.outcome.answer() else { continue };
        for (key, part) in &mut parts {
            let first = part.first().map_or(u64::MAX, |(op, _)| op.call);
            if list.latest() < first {
                continue;
            }
            let output = statuses.get(key).map_or(Answer::NotFound, |status| Answer::Status(status.clone()));
            let look = Operation {
                call: list.call,
                latest: list.latest(),
                input: CallKind::Get,
                output: Some(output.clone()),
            };
            let shown = Op { key: key.clone(), outcome: Outcome::Ok { output }, ..list.clone() };
            part.push((shown, look));
        }
    }
    parts
}
