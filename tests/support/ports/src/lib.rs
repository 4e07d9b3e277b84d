//! Reserves ports on 127.0.0.1 for servers that need their port in advance or must restart on the
//! same one.
//!
//! If the system picks a port and releases it, another test or a new connection can take it before
//! the server binds it. A port from this crate belongs to the test process until it exits.

use parking_lot::Mutex;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::net::{TcpListener, UdpSocket};
use std::sync::atomic::{AtomicU16, Ordering};

/// The first port of the range. Even with [`SECOND`] added, the range is below the ephemeral ports
/// (32768 and up on Linux).
const FIRST: u16 = 12_000;
const COUNT: u16 = 10_000;

/// The offset of the second port that `SeaweedFS` opens for each configured port.
const SECOND: u16 = 10_000;

/// Returns a port that is unused, as is the port 10,000 above it. No other call in any process gets
/// it while this process lives.
///
/// # Panics
/// If all 10,000 ports are taken.
#[must_use]
pub fn free_port() -> u16 {
    // Reserve the port by binding the same number for UDP, which no test server uses. The
    // reservation ends with the process.
    static GIVEN: Mutex<Vec<UdpSocket>> = Mutex::new(Vec::new());
    static NEXT: AtomicU16 = AtomicU16::new(0);
    // Each process starts at its own offset, which makes collisions rare.
    let place = std::process::id().wrapping_mul(61) % u32::from(COUNT);
    let place = u16::try_from(place).expect("below the count");
    for _ in 0..COUNT {
        let step = NEXT.fetch_add(1, Ordering::Relaxed) % COUNT;
        let port = FIRST + (place + step) % COUNT;
        let Ok(claim) = UdpSocket::bind(("127.0.0.1", port)) else {
            continue;
        };
        if is_free(port) && is_free(port + SECOND) {
            let mut given = GIVEN.lock();
            given.push(claim);
            allow_one_more_file();
            return port;
        }
    }
    panic!("no port from {FIRST} on is free");
}

/// Makes up for the file that a reservation keeps open. One process may run hundreds of tests, which
/// would exceed the usual limit of 1,024.
fn allow_one_more_file() {
    let limit = getrlimit(Resource::Nofile);
    let current = limit.current.map(|files| files + 1);
    // This fails only at the hard limit.
    let _ = setrlimit(Resource::Nofile, Rlimit { current, ..limit });
}

fn is_free(port: u16) -> bool {
    TcpListener::bind(("127.0.0.1", port)).is_ok()
}

#[cfg(test)]
mod tests {
    use super::{SECOND, free_port, is_free};
    use std::collections::BTreeSet;
    use std::net::{TcpListener, UdpSocket};

    #[test]
    fn every_port_is_given_once() {
        let ports: BTreeSet<u16> = (0..50).map(|_| free_port()).collect();
        assert_eq!(ports.len(), 50);
        for port in ports {
            assert!(is_free(port) && is_free(port + SECOND));
            let claimed = UdpSocket::bind(("127.0.0.1", port));
            assert!(claimed.is_err(), "another process could get {port}");
        }
    }

    #[test]
    fn a_port_in_use_is_passed_over() {
        let next = free_port() + 1;
        // If another process already has the port, that works just as well.
        let _taken = TcpListener::bind(("127.0.0.1", next));
        assert_ne!(free_port(), next);
    }
}
