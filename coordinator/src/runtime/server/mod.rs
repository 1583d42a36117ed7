//! The coordinator server: data directory, log replica and services.
//!
//! Services only convert requests and responses. The engines make all decisions.

mod client_service;
mod coordinator;
mod data_directory;
mod health;
mod http;
mod membership;
mod node;
mod operations;
mod oversized_commands;
mod programs;
mod raft_service;
mod recovery;
mod refusal;
mod rest;
mod security;
mod settings;
mod submit;
mod task_manager_service;
mod upkeep;
mod views;
mod watermarks;

pub use coordinator::{Coordinator, Error};
pub use data_directory::{DataDirectory, Error as DataDirectoryError, Identity};
pub use membership::bootstrap::Error as BootstrapError;
pub use membership::changes::{Error as MembershipError, MembershipChange, MembershipChangeResult};
pub use node::{Node, Replica};
pub use programs::blob_store::{BlobStore, Error as BlobError};
pub use recovery::backup::{Backup, Error as BackupError, Header as BackupHeader};
pub use recovery::newest_checkpoints::JobRecoveryArguments;
pub use recovery::plan::{Error as RecoveryError, RecoveredCluster, RecoveryPlan, RestoreMode};
pub use settings::{BackupSchedule, ChaosApiMode, CoordinatorSettings, Error as SettingsError, PlanningSettings};
