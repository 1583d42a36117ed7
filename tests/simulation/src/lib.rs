//! The simulation of the control plane, and the invariants that it checks.

pub mod invariants;
pub mod sim;
