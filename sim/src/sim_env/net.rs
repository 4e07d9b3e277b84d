//! Sockets over the simulated network.

use async_trait::async_trait;
use holdfast_env::{Connection, Listener, Net};
use std::io;
use turmoil::net::{TcpListener, TcpStream};

/// The network as one host sees it. Addresses are `host:port`, with the names of simulated hosts.
#[derive(Debug)]
pub(crate) struct SimNet {
    host: String,
}

impl SimNet {
    /// Creates the network interface of `host`.
    pub(crate) fn new(host: &str) -> Self {
        Self {
            host: host.to_owned(),
        }
    }
}

fn split(address: &str) -> io::Result<(&str, u16)> {
    address
        .rsplit_once(':')
        .and_then(|(host, port)| Some((host, port.parse().ok()?)))
        .ok_or_else(|| {
            io::Error::new(
                io::ErrorKind::InvalidInput,
                format!("{address} is not host:port"),
            )
        })
}

#[async_trait]
impl Net for SimNet {
    async fn connect(&self, address: &str) -> io::Result<Connection> {
        let stream = TcpStream::connect(split(address)?).await?;
        Ok(Connection::new(Box::new(stream), address.to_owned()))
    }

    async fn listen(&self, address: &str) -> io::Result<Box<dyn Listener>> {
        let (_, port) = split(address)?;
        let listener = TcpListener::bind(("0.0.0.0", port)).await?;
        let port = listener.local_addr()?.port();
        Ok(Box::new(SimListener {
            listener,
            address: format!("{}:{port}", self.host),
        }))
    }
}

struct SimListener {
    listener: TcpListener,
    address: String,
}

impl std::fmt::Debug for SimListener {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SimListener")
            .field("address", &self.address)
            .finish_non_exhaustive()
    }
}

#[async_trait]
impl Listener for SimListener {
    fn local_address(&self) -> String {
        self.address.clone()
    }

    async fn accept(&mut self) -> io::Result<Connection> {
        let (stream, peer) = self.listener.accept().await?;
        let name = turmoil::reverse_lookup(peer.ip()).unwrap_or_else(|| peer.ip().to_string());
        Ok(Connection::new(
            Box::new(stream),
            format!("{name}:{}", peer.port()),
        ))
    }
}

#[cfg(test)]
mod tests {
    use crate::sim_env::{Lag, Skew, env};
    use holdfast_env::Env;
    use holdfast_env_testing::MemoryDisk;
    use holdfast_node::ClusterKey;
    use holdfast_proto::{ChannelOptions, channel, incoming};
    use std::cell::Cell;
    use std::rc::Rc;
    use std::sync::Arc;
    use std::time::Duration;
    use tonic_health::pb::health_client::HealthClient;

    fn host_env(host: &str) -> Env {
        let disk = Arc::new(MemoryDisk::new());
        let key = ClusterKey::from_bytes(&[1; 32]);
        env(host, 1, &Skew::default(), &Lag::default(), disk, &key)
    }

    /// Runs the real HTTP/2 stack over simulated sockets. During a partition calls fail within
    /// their deadlines, and afterwards they succeed again.
    #[test]
    fn calls_survive_a_partition() {
        let mut sim = turmoil::Builder::new()
            .rng_seed(7)
            .tcp_capacity(1024)
            .simulation_duration(Duration::from_secs(120))
            .build();
        sim.host("server", || async {
            let (_, service) = tonic_health::server::health_reporter();
            let listener = host_env("server").net.listen("server:1").await?;
            tonic::transport::Server::builder()
                .add_service(service)
                .serve_with_incoming(incoming(listener))
                .await?;
            Ok(())
        });
        let answers = Rc::new(Cell::new((0, 0)));
        let seen = Rc::clone(&answers);
        sim.client("user", async move {
            let env = host_env("user");
            let channel = channel(Arc::clone(&env.net), "server:1", ChannelOptions::default())?;
            let mut client = HealthClient::new(channel);
            while env.clock.monotonic() < Duration::from_secs(60) {
                let request = tonic_health::pb::HealthCheckRequest::default();
                let (good, bad) = seen.get();
                match client.check(request).await {
                    Ok(_) => seen.set((good + 1, bad)),
                    Err(_) => seen.set((good, bad + 1)),
                }
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
            Ok(())
        });
        let mut before = (0, 0);
        while !sim.step().expect("no host fails") {
            let elapsed = sim.elapsed();
            if elapsed == Duration::from_secs(20) {
                sim.partition("server", "user");
            }
            if elapsed == Duration::from_secs(30) {
                sim.repair("server", "user");
            }
            if elapsed == Duration::from_secs(40) {
                before = answers.get();
            }
        }
        let after = answers.get();
        assert!(before.0 > 100 && before.1 > 0, "{before:?}");
        assert!(
            after.0 > before.0 + 100 && after.1 == before.1,
            "{before:?} {after:?}"
        );
    }
}
