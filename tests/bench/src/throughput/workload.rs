//! The benchmark's workloads: their sizes, and the forms in which each is run.

use anyhow::{Result, bail};

/// The names of all workloads, separated by commas.
pub const WORKLOADS: &str = "w1,w2,w3,w4,w5,w6,w7,w8,w8-wide,w9,w10,w11,w12,q0,q1,q2,q3,q4,q5,q6,q7,q8,q11,q12";

/// A way to run a workload. All but `Loop` and `Single` have parallelism 2.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    Loop,
    Timely,
    Single,
    Embedded,
    /// Embedded, with watermarks at the default interval only.
    PeriodicWatermarks,
    Cluster,
    /// Like `Cluster`, with TLS between the processes.
    TlsCluster,
}

impl Form {
    pub(super) fn engine(self) -> &'static str {
        match self {
            Self::Loop => "loop",
            Self::Timely => "timely",
            Self::Single | Self::Embedded => "embedded",
            Self::PeriodicWatermarks => "embedded without early watermarks",
            Self::Cluster => "cluster",
            Self::TlsCluster => "cluster with TLS",
        }
    }
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Workload<'a> {
    pub(super) name: &'a str,
    pub(super) events: u64,
    pub(super) forms: &'static [Form],
    /// The most events that leave all their windows or pairs open at once; `None`: memory is not compared.
    pub(super) events_held: Option<u64>,
}

impl<'a> Workload<'a> {
    pub(super) fn named(name: &'a str, small: bool) -> Result<Self> {
        use Form::{Cluster, Embedded, Loop, PeriodicWatermarks, Single, Timely, TlsCluster};
        let forms: &[Form] = match name {
            _ if !WORKLOADS.split(',').any(|known| known == name) => bail!("workload {name:?} is none of {WORKLOADS}"),
            "w1" => &[Single, Embedded, Cluster],
            "w2" => &[Loop, Timely, Embedded, Single, Cluster, TlsCluster],
            "w12" => &[Loop, Timely, Embedded, Single, Cluster],
            "w5" => &[Loop, Embedded, Single, Cluster],
            "w6" => &[Embedded, Cluster],
            _ if name.starts_with('q') => &[Loop, Embedded],
            _ => &[Loop, Timely, Embedded, PeriodicWatermarks, Single, Cluster],
        };
        let events = match name {
            "w2" if small => 20_000_000,
            "w5" if small => 12_000_000,
            "w2" | "w3" | "w4" | "w5" => 50_000_000,
            "w9" | "w11" => 4_000_000,
            _ if name.starts_with('q') => 1_000_000,
            _ => 10_000_000,
        };
        let events_held = match name {
            "w3" | "w8" => Some(2_000_000),
            "w7" => Some(1_000_000),
            _ => None,
        };
        Ok(Self { name, events, forms, events_held })
    }

    /// Returns the program in `examples/`, and its first arguments.
    pub(super) fn program(self, form: Form) -> (&'static str, Vec<&'a str>) {
        let mut arguments = if self.name == "w8-wide" { vec!["w8", "--within", "1000"] } else { vec![self.name] };
        arguments.extend_from_slice(match form {
            Form::Loop | Form::Timely => &[],
            Form::Single => &["-p", "1"],
            Form::Embedded | Form::Cluster | Form::TlsCluster => &["-p", "2"],
            Form::PeriodicWatermarks => &["-p", "2", "--watermark-ms", "200"],
        });
        match (self.name.starts_with('q'), form) {
            (true, Form::Loop) => ("nexmark", vec!["loop", self.name]),
            (true, _) => ("nexmark", arguments),
            (false, Form::Loop) => ("hand_written_loop", arguments),
            (false, Form::Timely) => ("timely_peer", arguments),
            (false, _) => ("workloads", arguments),
        }
    }
}
