//! `socket_text_stream`: a source that reads lines from a TCP socket.

use std::time::Duration;

use tidemill_dataflow::source::{FromSource, ReconnectPolicy, SocketTextSource};
use tidemill_model::facts::Endpoint;

use super::DataStream;
use crate::environment::Environment;

/// The reconnection policy of a socket source, for refused or closed connections.
///
/// ```
/// use std::time::Duration;
///
/// let never = tidemill::SocketOptions::default();
/// let always = tidemill::SocketOptions::default().reconnect(None, Duration::from_millis(500));
/// assert_ne!(never, always);
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SocketOptions {
    reconnect: ReconnectPolicy,
}

impl Default for SocketOptions {
    /// Disables reconnection.
    fn default() -> Self {
        Self { reconnect: ReconnectPolicy { attempts: Some(0), delay: Duration::ZERO } }
    }
}

impl SocketOptions {
    /// Enables reconnection, waiting `delay` before each attempt. `attempts` limits consecutive attempts that read no
    /// data; `None` means unlimited. Data sent while disconnected is lost.
    ///
    /// ```
    /// use std::time::Duration;
    ///
    /// let options = tidemill::SocketOptions::default().reconnect(Some(10), Duration::from_millis(500));
    /// # let _ = options;
    /// ```
    #[must_use]
    pub fn reconnect(mut self, attempts: Option<u32>, delay: Duration) -> Self {
        self.reconnect = ReconnectPolicy { attempts, delay };
        self
    }
}

impl Environment {
    /// Reads lines from the TCP server at `host:port` until the server closes the connection. The source has one
    /// subtask and counts as unbounded, so the job runs in streaming mode.
    ///
    /// A socket cannot be replayed, so data sent before a failure is lost. Connecting to an address may take up to a
    /// second, during which the job cannot be cancelled.
    ///
    /// ```
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let env = tidemill::Environment::from_args()?;
    /// use std::io::Write;
    ///
    /// let server = std::net::TcpListener::bind("127.0.0.1:0")?;
    /// let port = server.local_addr()?.port();
    /// let sender = std::thread::spawn(move || server.accept()?.0.write_all(b"one\ntwo\n"));
    /// let lines = env.socket_text_stream("127.0.0.1", port).collect();
    /// assert_eq!(env.execute("socket")?.collected(&lines)?, ["one", "two"]);
    /// # sender.join().expect("no panic")?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn socket_text_stream(&self, host: &str, port: u16) -> DataStream<FromSource<SocketTextSource>> {
        self.socket_text_stream_with(host, port, SocketOptions::default())
    }

    /// Works like [`socket_text_stream`](Self::socket_text_stream), but reconnects as set in `options`.
    ///
    /// ```
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let env = tidemill::Environment::with_arguments(["-D", "restart-strategy.type=none"])?;
    /// use std::io::Write;
    /// use std::time::Duration;
    ///
    /// let server = std::net::TcpListener::bind("127.0.0.1:0")?;
    /// let port = server.local_addr()?.port();
    /// let sender = std::thread::spawn(move || {
    ///     (0..2).try_for_each(|number| writeln!(server.accept()?.0, "connection {number}"))
    /// });
    /// let options = tidemill::SocketOptions::default().reconnect(Some(1), Duration::from_millis(10));
    /// let lines = env.socket_text_stream_with("127.0.0.1", port, options).map(|line| line.len()).discard();
    /// # let result = env.execute("socket");
    /// # sender.join().expect("no panic")?;
    /// # assert!(result.is_err(), "the server has stopped listening");
    /// # Ok(())
    /// # }
    /// ```
    pub fn socket_text_stream_with(
        &self,
        host: &str,
        port: u16,
        options: SocketOptions,
    ) -> DataStream<FromSource<SocketTextSource>> {
        let parameters = vec![format!("{host}:{port}, {:?}", options.reconnect), Endpoint::UnprovenSource.note()];
        let host = host.to_owned();
        let stream = self.source("Source: socket", parameters, |operator| {
            SocketTextSource::new(host, port, options.reconnect, operator)
        });
        self.build(|builder| builder.mark_unbounded(stream.operator));
        stream.set_parallelism(1)
    }
}
