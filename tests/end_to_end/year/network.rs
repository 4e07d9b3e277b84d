//! A bridge in the test's namespace, and a further namespace for each of the cluster's machines.

use std::io::{BufRead, BufReader};
use std::net::Ipv4Addr;
use std::process::{Child, Command, Stdio};

/// The test's own address on the bridge. The servers, the store and the webhook are reached there.
pub(super) const TEST_ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 100);

pub(super) fn create_bridge() {
    run_line("ip link set dev lo up");
    run_line("ip link add name switch up type bridge");
    run_line(&format!("ip address add {TEST_ADDRESS}/24 dev switch"));
}

/// A network namespace with one link to the bridge.
#[derive(Debug)]
pub(super) struct Namespace {
    pub(super) address: Ipv4Addr,
    link: String,
    /// A process that keeps the namespace until its input ends.
    owner: Child,
}

impl Namespace {
    pub(super) fn create(number: u8) -> Self {
        let mut owner = Command::new("unshare")
            .args(["--net", "sh", "-c", "echo ready; exec cat"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("unshare starts");
        let output = BufReader::new(owner.stdout.take().expect("a pipe"));
        assert!(output.lines().next().is_some(), "unshare failed");
        let pid = owner.id();
        let address = Ipv4Addr::new(10, 0, 0, number);
        let link = format!("node{number}");
        run_line(&format!(
            "ip link add name {link} up master switch type veth peer name eth0 netns {pid}"
        ));
        let namespace = Self {
            address,
            link,
            owner,
        };
        let enter = format!("nsenter {}", namespace.nsenter_option());
        run_line(&format!("{enter} ip link set dev lo up"));
        run_line(&format!("{enter} ip link set dev eth0 up"));
        run_line(&format!("{enter} ip address add {address}/24 dev eth0"));
        namespace
    }

    /// Returns the option with which `nsenter` runs a program in this namespace.
    pub(super) fn nsenter_option(&self) -> String {
        format!("--net=/proc/{}/ns/net", self.owner.id())
    }

    /// Drops every packet from and to the namespace.
    pub(super) fn cut_off(&self) {
        run_line(&format!("ip link set dev {} nomaster", self.link));
    }

    pub(super) fn reconnect(&self) {
        run_line(&format!("ip link set dev {} master switch", self.link));
    }
}

impl Drop for Namespace {
    fn drop(&mut self) {
        // Waiting closes its input.
        let _ = self.owner.wait();
    }
}

fn run_line(line: &str) {
    let mut words = line.split(' ');
    let program = words.next().expect("a program");
    let output = Command::new(program).args(words).output().expect(line);
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{line}: {error}");
}
