//! Creates clients of members from their records.

use holdfast_env::Net;
use holdfast_source::{Source, SourceFactory};
use holdfast_types::{Fault, MemberRecord, SourceKind};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use tonic::transport::Channel;

use crate::link::open_channel;
use crate::remote::RemoteMember;

/// The maximum number of cached channels, one per address. The least recently used is evicted
/// first.
const MAX_CHANNELS: usize = 128;

/// Creates [`RemoteMember`]s. Clients of one address share a connection.
#[derive(Debug)]
pub struct MvccFactory {
    net: Arc<dyn Net>,
    channels: Mutex<Channels>,
}

#[derive(Debug, Default)]
struct Channels {
    by_address: BTreeMap<String, (Channel, u64)>,
    /// A counter that increases with every use.
    uses: u64,
}

impl MvccFactory {
    /// Creates a factory whose clients connect over `net`.
    #[must_use]
    pub fn new(net: Arc<dyn Net>) -> Self {
        Self {
            net,
            channels: Mutex::default(),
        }
    }

    fn channel(&self, address: &str) -> Result<Channel, Fault> {
        let mut channels = self.channels.lock();
        channels.uses += 1;
        let now = channels.uses;
        if let Some((channel, used)) = channels.by_address.get_mut(address) {
            *used = now;
            return Ok(channel.clone());
        }
        let channel = open_channel(Arc::clone(&self.net), address)?;
        if channels.by_address.len() >= MAX_CHANNELS {
            let oldest = channels
                .by_address
                .iter()
                .min_by_key(|(_, (_, used))| *used)
                .map(|(address, _)| address.clone());
            if let Some(oldest) = oldest {
                channels.by_address.remove(&oldest);
            }
        }
        let entry = (channel.clone(), now);
        channels.by_address.insert(address.to_owned(), entry);
        Ok(channel)
    }
}

impl SourceFactory for MvccFactory {
    fn member(&self, kind: SourceKind, member: &MemberRecord) -> Result<Arc<dyn Source>, Fault> {
        match kind {
            SourceKind::Mvcc => {
                let channel = self.channel(&member.address)?;
                let name = member.name.as_str();
                Ok(Arc::new(RemoteMember::over(channel, name, &member.address)))
            }
            other => Err(Fault::unsupported(format!(
                "this build does not support sources of kind {other}"
            ))),
        }
    }
}
