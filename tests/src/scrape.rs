//! Scrapes metrics as Prometheus does.

use std::io::{Read, Write};
use std::net::TcpStream;

/// Sends an HTTP GET to a local port over a new connection. Returns `None` if nothing is listening.
#[must_use]
pub fn scrape(port: u16, path: &str) -> Option<String> {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).ok()?;
    let request = format!("GET {path} HTTP/1.1\r\nHost: holdfast\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).ok()?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).ok()?;
    Some(answer)
}
