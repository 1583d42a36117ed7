//! Tests of the checkers, reports and exports, on prepared histories.

mod checkers;
mod exports;
mod porcupine;
mod reports;
mod run_checkers;
mod sequence_checkers;
mod sequence_run;
