//! Tracks the plain data connections that an executor has accepted, so that closing the cluster can list and end them.

use std::net::{Shutdown, TcpStream};
use std::pin::pin;

use tidemill_model::id::JobId;
use tidemill_security::{PlaintextConnectionGuard, SecurityContext};

#[derive(Debug)]
pub(crate) struct PlaintextConnections {
    guard: SecurityContext,
    job: JobId,
    /// Second descriptors of the executor's sockets. The executor shuts a socket down to end it, so they delay nothing.
    sockets: Vec<(TcpStream, PlaintextConnectionGuard)>,
}

impl PlaintextConnections {
    pub(crate) fn new(guard: SecurityContext, job: JobId) -> Self {
        Self { guard, job, sockets: Vec::new() }
    }

    pub(crate) fn keep(&mut self, socket: TcpStream) {
        let note = format!("job {} receives records without TLS; drain and restart this task manager", self.job);
        self.sockets.push((socket, self.guard.note_plain_use(&note)));
    }

    /// Awaits `work`, and ends the connections if the cluster is closed meanwhile. The job then restarts with TLS.
    pub(crate) async fn end_at_closing_during<T>(&mut self, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        tokio::select! {
            done = &mut work => return done,
            () = self.guard.closed() => {}
        }
        for (socket, _) in self.sockets.drain(..) {
            // The connection may have ended already.
            drop(socket.shutdown(Shutdown::Both));
        }
        work.await
    }
}
