//! Limits how much of a shared resource one client address can use.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use super::throttle::network;

/// Limits how many of something each client address has at once.
#[derive(Debug)]
pub(crate) struct HostShares {
    limit: usize,
    hosts: Mutex<BTreeMap<String, Weak<()>>>,
}

/// One unit of the resource, which counts against a client's address until this value is dropped.
#[derive(Debug, Clone)]
pub(crate) struct Share {
    _counted: Arc<()>,
}

impl HostShares {
    pub(crate) fn new(limit: usize) -> Self {
        Self {
            limit,
            hosts: Mutex::default(),
        }
    }

    /// Returns `None` if the client at this `host:port` has reached the limit.
    pub(crate) fn take(&self, address: &str) -> Option<Share> {
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        let mut hosts = self.hosts.lock();
        hosts.retain(|_, shares| shares.strong_count() > 0);
        let shares = hosts.entry(network(host.trim_matches(['[', ']'])));
        let shares = shares.or_default();
        let counted = shares.upgrade().unwrap_or_default();
        *shares = Arc::downgrade(&counted);
        (Arc::strong_count(&counted) <= self.limit).then_some(Share { _counted: counted })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_address_reaches_its_limit_and_others_go_on() {
        let shares = HostShares::new(2);
        let first = shares.take("[2001:db8::1]:1").expect("the first");
        let _second = shares.take("[2001:db8::2]:2").expect("the second");
        assert!(shares.take("[2001:db8::3]:3").is_none(), "the same /64");
        assert!(shares.take("192.0.2.1:1").is_some());
        drop(first);
        assert!(shares.take("[2001:db8::3]:3").is_some());
    }
}
