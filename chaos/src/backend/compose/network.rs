//! Network faults between containers. Each container has a sidecar that runs a [relay](super::relay) in its network namespace.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, Shutdown};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command};

use anyhow::{Context, Result, bail};

use super::container::Container;
use super::docker::TIMEOUT;
use super::relay::{Affected, Rules};
use crate::scenario::Link;

/// The indices of a sender and a receiver.
pub(super) type Pair = (usize, usize);

#[derive(Default)]
pub(super) struct Network {
    sidecars: BTreeMap<usize, Sidecar>,
    owners: BTreeMap<Ipv4Addr, usize>,
    faults: BTreeMap<Pair, Link>,
    /// The faults that have affected a packet.
    affected: BTreeSet<Pair>,
}

/// `docker run`, with a socket as its standard streams.
struct Sidecar {
    process: Child,
    socket: BufReader<UnixStream>,
}

impl Network {
    pub(super) fn start<'a>(containers: impl Iterator<Item = &'a Container>) -> Result<Self> {
        let mut network = Self::default();
        containers.enumerate().try_for_each(|(index, container)| network.add(index, container))?;
        network.update(|_| true)?;
        Ok(network)
    }

    fn add(&mut self, index: usize, container: &Container) -> Result<()> {
        // Without an address it may be in the host's network, whose routes must not change.
        if container.ips().is_empty() || container.has_ipv6() {
            bail!("network faults need {} to have its own IPv4 address, and no IPv6", container.label("service"));
        }
        self.owners.retain(|_, owner| *owner != index);
        self.owners.extend(container.ips().into_iter().map(|ip| (ip, index)));
        self.sidecars.insert(index, Sidecar::start(container)?);
        Ok(())
    }

    /// A restarted container has a new network namespace, and maybe a new address.
    pub(super) fn restarted(&mut self, index: usize, container: &Container) -> Result<()> {
        self.update(|_| true)?;
        let result = self.add(index, container).and_then(|()| self.update(|_| true));
        // A rejected JobManager exits at once.
        if result.is_err() && !container.inspect_again()?.is_running() {
            self.sidecars.remove(&index);
            return Ok(());
        }
        result
    }

    pub(super) fn break_links(&mut self, pairs: &[Pair], fault: Link) -> Result<()> {
        if pairs.iter().any(|pair| self.faults.get(pair).is_some_and(|other| *other != fault)) {
            bail!("a link between containers can have only one kind of fault at a time");
        }
        self.faults.extend(pairs.iter().map(|pair| (*pair, fault)));
        self.update(|sender| pairs.iter().any(|(from, _)| *from == sender))
    }

    /// Returns whether the fault has affected a packet.
    pub(super) fn restore(&mut self, pair: Pair) -> Result<bool> {
        self.faults.remove(&pair);
        self.update(|sender| sender == pair.0)?;
        Ok(self.affected.remove(&pair))
    }

    /// Sends all rules before it awaits a reply, so that a fault begins everywhere at about the same time.
    fn update(&mut self, is_changed: impl Fn(usize) -> bool) -> Result<()> {
        for (from, sidecar) in self.sidecars.iter().filter(|(from, _)| is_changed(**from)) {
            let rules: Rules =
                self.owners.iter().filter_map(|(ip, to)| Some((*ip, *self.faults.get(&(*from, *to))?))).collect();
            // If the sidecar has ended, its output says why.
            _ = sidecar.socket.get_ref().write_all(format!("{}\n", serde_json::to_string(&rules)?).as_bytes());
        }
        let mut result = Ok(());
        for (from, sidecar) in self.sidecars.iter_mut().filter(|(from, _)| is_changed(**from)) {
            match sidecar.reply() {
                Ok(ips) => self.affected.extend(ips.iter().filter_map(|ip| Some((*from, *self.owners.get(ip)?)))),
                Err(error) => result = Err(error),
            }
        }
        result
    }
}

impl Sidecar {
    /// It runs this binary, because the image may be of another version.
    fn start(container: &Container) -> Result<Self> {
        let (socket, theirs) = UnixStream::pair()?;
        socket.set_read_timeout(Some(TIMEOUT))?;
        let theirs = OwnedFd::from(theirs);
        let process = Command::new("docker")
            .args(["run", "--rm", "--interactive", "--user=0", "--no-healthcheck", "--entrypoint=/relay/perennial"])
            .args(["--cap-add=NET_ADMIN", "--cap-add=NET_RAW", "--device=/dev/net/tun"])
            .arg(format!("--network=container:{}", container.id))
            .arg(format!("--volume={}:/relay/perennial:ro", std::env::current_exe()?.display()))
            .args([container.image(), "chaos", "network-relay"])
            .stdin(theirs.try_clone()?)
            .stdout(theirs.try_clone()?)
            .stderr(theirs)
            .process_group(0)
            .spawn()
            .context("cannot start docker")?;
        Ok(Self { process, socket: BufReader::new(socket) })
    }

    fn reply(&mut self) -> Result<Affected> {
        let mut messages = Vec::new();
        for line in self.socket.by_ref().lines().map_while(Result::ok) {
            match serde_json::from_str(&line) {
                Ok(affected) => return Ok(affected),
                Err(_) => messages.push(line),
            }
        }
        bail!("the sidecar container that injects network faults does not respond: {}", messages.join(" "))
    }
}

impl Drop for Sidecar {
    fn drop(&mut self) {
        // The relay exits at the end of its input, and `docker run` once the container is removed.
        _ = self.socket.get_ref().shutdown(Shutdown::Write);
        _ = std::io::copy(&mut self.socket, &mut std::io::sink());
        _ = self.process.kill();
        _ = self.process.wait();
    }
}
