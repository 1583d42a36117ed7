//! The coordinator server: data directory, log replica and services.
//!
//! Services only convert requests and responses. The engines make all decisions.

mod address_check;
mod admin;
mod backup;
mod blob_exchange;
mod blob_store;
mod bootstrap;
mod chaos;
mod client_service;
mod cluster_time;
mod comparison;
mod coordinator;
mod dashboard;
mod data_directory;
mod disk_room;
mod disk_stall;
mod draining;
mod http;
mod installations;
mod key_records;
mod log_readers;
mod logs;
mod membership;
mod metrics;
mod newest_checkpoints;
mod node;
mod operations;
mod processes;
mod raft_service;
mod reads;
mod recovery;
mod refusal;
mod reshape;
mod rest;
mod security;
mod settings;
mod silence;
mod status;
mod submission;
mod task_manager_service;
mod traces;
mod upkeep;

pub use backup::{Backup, Error as BackupError, Header as BackupHeader};
pub use blob_store::{BlobStore, Error as BlobError};
pub use bootstrap::Error as BootstrapError;
pub use coordinator::{Coordinator, Error};
pub use data_directory::{DataDirectory, Error as DataDirectoryError, Identity};
pub use membership::{Error as MembershipError, MembershipChange, MembershipChangeResult};
pub use newest_checkpoints::JobRecoveryArguments;
pub use node::{Node, Replica};
pub use recovery::{Error as RecoveryError, RecoveredCluster, RecoveryPlan};
pub use settings::{ChaosApiMode, CoordinatorSettings, Error as SettingsError};
