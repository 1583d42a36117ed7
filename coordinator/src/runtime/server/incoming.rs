//! Accepts gRPC connections, with a limit on their number and a time-out for the first byte.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures::stream::{self, Stream};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Sleep, sleep};
use tonic::transport::server::{Connected, TcpConnectInfo};

/// Pause after a failed accept, as when the process runs out of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Time limit for a connection's first byte. Clients always send first.
const SILENCE_MAX: Duration = Duration::from_secs(10);

/// Returns the connection limit per port. It leaves file descriptors for the log, blobs and other ports.
fn places() -> usize {
    let descriptors = rlimit::Resource::NOFILE.get_soft().unwrap_or(1024);
    usize::try_from(descriptors / 4).unwrap_or(usize::MAX).min(Semaphore::MAX_PERMITS)
}

pub(super) struct Connection {
    stream: TcpStream,
    /// Time-out for the first read; `None` afterwards.
    silence: Option<Pin<Box<Sleep>>>,
    _place: OwnedSemaphorePermit,
}

/// Accepts connections until the stream is dropped.
pub(super) fn incoming(listener: TcpListener, purpose: &'static str) -> impl Stream<Item = io::Result<Connection>> {
    accept(listener, purpose, Limits { places: places(), silence: SILENCE_MAX })
}

#[derive(Debug, Clone, Copy)]
struct Limits {
    places: usize,
    silence: Duration,
}

fn accept(listener: TcpListener, purpose: &'static str, limits: Limits) -> impl Stream<Item = io::Result<Connection>> {
    let places = Arc::new(Semaphore::new(limits.places));
    // `told` limits a series of failures to one warning.
    stream::unfold((listener, places, false), move |(listener, places, mut told)| async move {
        loop {
            let trouble = match listener.accept().await {
                Ok((stream, _)) => match Arc::clone(&places).try_acquire_owned() {
                    Ok(place) => {
                        // If the connection is already closed, the first read reports it.
                        let _ = stream.set_nodelay(true);
                        let silence = Some(Box::pin(sleep(limits.silence)));
                        let connection = Connection { stream, silence, _place: place };
                        return Some((Ok(connection), (listener, places, false)));
                    }
                    Err(_) => {
                        format!("{} are open, and others are refused; raise the limit of open files", limits.places)
                    }
                },
                Err(error) => {
                    sleep(ACCEPT_PAUSE).await;
                    error.to_string()
                }
            };
            if !std::mem::replace(&mut told, true) {
                tracing::warn!(purpose, "accept connections: {trouble}");
            }
        }
    })
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if let Poll::Ready(read) = Pin::new(&mut self.stream).poll_read(context, buffer) {
            self.silence = None;
            return Poll::Ready(read);
        }
        match &mut self.silence {
            Some(silence) => {
                ready!(silence.as_mut().poll(context));
                Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, "the connection says nothing")))
            }
            None => Poll::Pending,
        }
    }
}

impl AsyncWrite for Connection {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, buffer)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffers: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, buffers)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}

impl Connected for Connection {
    type ConnectInfo = TcpConnectInfo;

    fn connect_info(&self) -> TcpConnectInfo {
        self.stream.connect_info()
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::StreamExt;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    const SILENCE: Duration = Duration::from_millis(200);

    async fn listening(places: usize) -> (String, impl Stream<Item = io::Result<Connection>>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("bound").to_string();
        (address, accept(listener, "tests", Limits { places, silence: SILENCE }))
    }

    #[tokio::test]
    async fn one_too_many_is_closed_and_the_next_one_is_served_when_another_one_has_ended() {
        let (address, accepted) = listening(1).await;
        let mut accepted = pin!(accepted);
        let _first = TcpStream::connect(&address).await.expect("it listens");
        let served = accepted.next().await;
        let mut refused = TcpStream::connect(&address).await.expect("it listens");
        tokio::select! {
            end = refused.read_u8() => assert!(end.is_err(), "closed without a word"),
            _ = accepted.next() => panic!("there is no place for it"),
        }
        drop(served);
        let _third = TcpStream::connect(&address).await.expect("it listens");
        assert!(accepted.next().await.is_some_and(|third| third.is_ok()));
    }

    #[tokio::test]
    async fn a_connection_that_says_nothing_ends_and_one_that_has_spoken_may_be_silent() {
        let (address, accepted) = listening(2).await;
        let mut accepted = pin!(accepted);
        let mut talks = TcpStream::connect(&address).await.expect("it listens");
        let mut heard = accepted.next().await.expect("accepted").expect("a connection");
        talks.write_u8(7).await.expect("sent");
        assert_eq!(heard.read_u8().await.expect("heard"), 7);
        let _silent = TcpStream::connect(&address).await.expect("it listens");
        let mut silent = accepted.next().await.expect("accepted").expect("a connection");
        let error = silent.read_u8().await.expect_err("it says nothing");
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        let later = tokio::time::timeout(SILENCE * 2, heard.read_u8()).await;
        assert!(later.is_err(), "it is still there");
    }
}
