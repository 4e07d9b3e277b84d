//! Servers that live as long as one test.
//!
//! Every test has its own thread, so the end of that thread is the end of the test. Tests therefore
//! share nothing, whether they run in one process or in one each.

use std::cell::{OnceCell, RefCell};

use super::Server;
use crate::options::Options;

/// The servers of one test.
#[derive(Default)]
struct TestServers {
    usual: OnceCell<&'static Server>,
    kept: RefCell<Vec<&'static Server>>,
}

impl Drop for TestServers {
    fn drop(&mut self) {
        for server in self.kept.take() {
            server.discard();
        }
    }
}

thread_local! {
    static SERVERS: TestServers = TestServers::default();
}

impl Server {
    /// Returns this test's server with the default options. The first call starts it.
    #[must_use]
    pub fn of_test() -> &'static Self {
        let start = || Self::start_alike(Options::default()).keep_for_test();
        SERVERS.with(|servers| *servers.usual.get_or_init(start))
    }

    /// Keeps the server until this test ends, so that tasks can refer to it.
    #[must_use]
    pub fn keep_for_test(self) -> &'static Self {
        let server: &'static Self = Box::leak(Box::new(self));
        SERVERS.with(|servers| servers.kept.borrow_mut().push(server));
        server
    }
}
