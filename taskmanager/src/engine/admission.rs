//! Routes incoming data connections to executors.

use tidemill_model::id::{AttemptNumber, ClusterId, JobId, TaskManagerId};

use super::agent::Agent;
use super::executor_lifecycle::ExecutorId;

/// Identity that the connecting executor presents.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Handshake {
    pub cluster: ClusterId,
    pub job: JobId,
    pub attempt: AttemptNumber,
    /// Target incarnation.
    pub to: TaskManagerId,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HandshakeDecision {
    Accepted(ExecutorId),
    /// The executor is not ready. The peer should retry.
    NotYet,
    /// Permanent refusal, with the reason.
    Refused(String),
}

impl Agent {
    /// Finds the executor for a data connection.
    pub fn admit(&self, handshake: &Handshake) -> HandshakeDecision {
        if handshake.to != self.settings.task_manager {
            let here = self.settings.task_manager;
            return HandshakeDecision::Refused(format!(
                "the connection is for task manager {}, but reached {here}",
                handshake.to
            ));
        }
        match self.cluster {
            None => return HandshakeDecision::NotYet,
            Some(cluster) if cluster != handshake.cluster => {
                return HandshakeDecision::Refused(format!(
                    "the connection is for cluster {}, but reached cluster {cluster}",
                    handshake.cluster
                ));
            }
            Some(_) => {}
        }
        let Some(hosted) = self.jobs.get(&handshake.job) else { return HandshakeDecision::NotYet };
        let job = handshake.job;
        let number = handshake.attempt;
        match hosted.generations.get(&number) {
            // `no-zombie`: a connection only reaches the executor with the same attempt number.
            Some(generation) => generation.phase.ready().map_or(HandshakeDecision::NotYet, HandshakeDecision::Accepted),
            None if hosted.has_retired(number) => {
                HandshakeDecision::Refused(format!("attempt {number} of job {job} was superseded and has ended here"))
            }
            None => HandshakeDecision::NotYet,
        }
    }
}
