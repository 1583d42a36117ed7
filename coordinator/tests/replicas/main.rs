//! Tests of replicated coordinators, in this process and as programs.

#![cfg(feature = "raft")]

mod address_check;
mod admin;
mod bootstrap;
mod cut;
mod delay;
mod divergence;
mod logs;
mod membership;
mod metrics;
mod process;
mod reads;
mod recovery;
mod replication;
mod services;
mod storage;
mod support;
