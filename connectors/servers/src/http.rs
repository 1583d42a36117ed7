//! A minimal HTTP client. It returns raw responses, so that tests can check status lines.

use std::io::{Read, Write};
use std::net::TcpStream;

use anyhow::{Context, Result, ensure};

/// Sends a request such as `PUT /bucket` to `host:port`. Further lines of `request` are headers.
pub fn send(address: &str, request: &str, body: &[u8]) -> Result<String> {
    let (line, headers) = request.split_at(request.find("\r\n").unwrap_or(request.len()));
    let length = body.len();
    let head = format!("{line} HTTP/1.1{headers}\r\nHost: {address}\r\nConnection: close\r\nContent-Length: {length}");
    let mut socket = TcpStream::connect(address).with_context(|| format!("cannot connect to {address}"))?;
    socket.set_read_timeout(Some(crate::WAIT_LIMIT))?;
    socket.write_all(&[head.as_bytes(), b"\r\n\r\n", body].concat())?;
    let mut response = Vec::new();
    socket.read_to_end(&mut response)?;
    Ok(String::from_utf8_lossy(&response).into_owned())
}

/// Sends a GET request without blocking the runtime, which may run the server.
pub async fn get(address: &str, path: &str) -> Result<String> {
    let address = address.to_owned();
    let request = format!("GET {path}");
    tokio::task::spawn_blocking(move || send(&address, &request, &[])).await?
}

/// Returns the body of a response with status 200.
pub fn body(response: String) -> Result<String> {
    ensure!(response.starts_with("HTTP/1.1 200"), "{response}");
    Ok(response.split_once("\r\n\r\n").context("the response has no body")?.1.to_owned())
}
