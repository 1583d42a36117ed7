//! A local S3 server for tests, behind a proxy that injects faults.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};

/// The proxy's fault mode.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum FaultMode {
    /// Forwards all requests.
    Well,
    /// Answers every second request with S3's 503 Slow Down.
    Throttling,
    /// Closes connections.
    Away,
    /// Answers 403 Forbidden.
    Denying,
    /// Answers 404 Not Found, like a gateway whose backends are starting.
    Ignorant,
    /// Blocks PUT requests until the mode changes, except for write access checks.
    Holding,
}

/// The server, and its proxy.
pub struct S3Server {
    process: Child,
    address: String,
    proxy: String,
    mood: Arc<AtomicU8>,
    /// Number of requests that were blocked, or received while throttling.
    requests: Arc<AtomicU64>,
}

impl Drop for S3Server {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

impl S3Server {
    /// Starts the server and creates a bucket.
    pub fn start(bucket: &str) -> Result<Self> {
        let mut command = Command::new("moto_server");
        command.args(["-H", "127.0.0.1", "-p", "0"]).stdout(Stdio::null()).stderr(Stdio::piped());
        let mut process = command.spawn().context("cannot start moto_server; `make test` installs it")?;
        let mut lines = BufReader::new(process.stderr.take().context("its output")?).lines();
        let address = lines.find_map(|line| Some(line.ok()?.split_once("Running on http://")?.1.to_owned()));
        // Drain the pipe so that the server never blocks on logging.
        std::thread::spawn(move || lines.for_each(drop));
        let listener = TcpListener::bind("127.0.0.1:0").context("a port for the proxy")?;
        let server = Self {
            process,
            address: address.context("moto_server says where it listens")?,
            proxy: listener.local_addr()?.to_string(),
            mood: Arc::new(AtomicU8::new(FaultMode::Well as u8)),
            requests: Arc::default(),
        };
        let upstream = server.address.clone();
        let mood = Arc::clone(&server.mood);
        let requests = Arc::clone(&server.requests);
        std::thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let upstream = upstream.clone();
                let mood = Arc::clone(&mood);
                let requests = Arc::clone(&requests);
                // The client handles connection failures.
                std::thread::spawn(move || drop(serve(client, &upstream, &mood, &requests)));
            }
        });
        let made = server.request(&format!("PUT /{bucket}"))?;
        ensure!(made.starts_with("HTTP/1.1 200"), "{made}");
        Ok(server)
    }

    /// Sets the fault mode for subsequent requests.
    pub fn set(&self, mood: FaultMode) {
        self.mood.store(mood as u8, Ordering::SeqCst);
    }

    /// Returns the number of 503 responses.
    #[must_use]
    pub fn throttled(&self) -> u64 {
        self.requests.load(Ordering::SeqCst).div_ceil(2)
    }

    /// Returns whether `FaultMode::Holding` has blocked a request.
    #[must_use]
    pub fn holds(&self) -> bool {
        self.requests.load(Ordering::SeqCst) > 0
    }

    /// Returns environment variables that point S3 clients at the proxy.
    #[must_use]
    pub fn environment(&self) -> Vec<(String, String)> {
        let variables = [
            ("AWS_ENDPOINT_URL", format!("http://{}", self.proxy)),
            ("AWS_METADATA_ENDPOINT", format!("http://{}", self.proxy)),
            ("AWS_ACCESS_KEY_ID", "id".to_owned()),
            ("AWS_SECRET_ACCESS_KEY", "not-to-be-replicated".to_owned()),
            ("AWS_REGION", "us-east-1".to_owned()),
        ];
        variables.map(|(name, value)| (name.to_owned(), value)).into()
    }

    /// Lists a bucket's object keys, bypassing the proxy.
    pub fn keys(&self, bucket: &str) -> Result<Vec<String>> {
        let listed = self.request(&format!("GET /{bucket}?list-type=2"))?;
        let keys = listed.split("<Key>").skip(1).filter_map(|rest| rest.split_once("</Key>"));
        Ok(keys.map(|(key, _)| key.to_owned()).collect())
    }

    fn request(&self, request: &str) -> Result<String> {
        let mut stream = TcpStream::connect(&self.address).context("connect to moto_server")?;
        write!(stream, "{request} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nContent-Length: 0\r\n\r\n")?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer)?;
        Ok(answer)
    }
}

/// Answers the requests of one connection, until it ends.
fn serve(client: TcpStream, upstream: &str, mood: &AtomicU8, requests: &AtomicU64) -> Result<()> {
    let mut reader = BufReader::new(client.try_clone()?);
    let mut client = client;
    loop {
        let mut head = String::new();
        let mut length = 0;
        loop {
            let mut line = String::new();
            ensure!(reader.read_line(&mut line)? > 0, "the connection has ended");
            let lower = line.to_ascii_lowercase();
            if let Some(value) = lower.strip_prefix("content-length:") {
                length = value.trim().parse()?;
            }
            if line == "\r\n" {
                break;
            }
            if !lower.starts_with("connection:") {
                head += &line;
            }
        }
        let mut body = vec![0; length];
        reader.read_exact(&mut body)?;
        let tries = !head.starts_with("PUT ") || head.contains(".tidemill-check-");
        if mood.load(Ordering::SeqCst) == FaultMode::Holding as u8 && !tries {
            requests.fetch_add(1, Ordering::SeqCst);
            while mood.load(Ordering::SeqCst) == FaultMode::Holding as u8 {
                std::thread::sleep(Duration::from_millis(10));
            }
        }
        let mood = mood.load(Ordering::SeqCst);
        if mood == FaultMode::Away as u8 {
            return Ok(());
        } else if mood == FaultMode::Denying as u8 {
            refuse(&mut client, "403 Forbidden", "AccessDenied", "Access Denied")?;
        } else if mood == FaultMode::Ignorant as u8 {
            refuse(&mut client, "404 Not Found", "NotFound", "no such backend")?;
        } else if mood == FaultMode::Throttling as u8 && requests.fetch_add(1, Ordering::SeqCst).is_multiple_of(2) {
            refuse(&mut client, "503 Slow Down", "SlowDown", "Please reduce your request rate.")?;
        } else {
            let mut server = TcpStream::connect(upstream)?;
            server.write_all(format!("{head}Connection: close\r\n\r\n").as_bytes())?;
            server.write_all(&body)?;
            let mut answer = Vec::new();
            server.read_to_end(&mut answer)?;
            client.write_all(&answer)?;
            // The forwarded response has `Connection: close`.
            return Ok(());
        }
    }
}

fn refuse(client: &mut TcpStream, status: &str, code: &str, message: &str) -> Result<()> {
    let body = format!("<?xml version=\"1.0\"?><Error><Code>{code}</Code><Message>{message}</Message></Error>");
    let length = body.len();
    write!(client, "HTTP/1.1 {status}\r\nContent-Type: application/xml\r\nContent-Length: {length}\r\n\r\n{body}")?;
    Ok(())
}
