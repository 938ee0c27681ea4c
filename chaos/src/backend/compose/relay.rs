//! `perennial chaos network-relay`: drops, delays or resets what a container sends to chosen addresses.
//!
//! Those addresses are routed to a TUN device. Unlike netem and iptables, this needs no further kernel modules or programs in the
//! image, and it cannot be left behind: the kernel removes the device and its routes when the relay exits, which it does at the end
//! of its input. Each input line has [`Rules`] as JSON, and is answered with [`Affected`].

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::fd::OwnedFd;
use std::process::Command;
use std::sync::mpsc::{RecvTimeoutError, sync_channel};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use rustix::ioctl::{Opcode, Updater, ioctl, opcode};
use rustix::net::{AddressFamily, SendFlags, SocketType, ipproto, sendto, socket};

use super::docker::output;
use super::packet;
use crate::scenario::Link;
use crate::{Random, fresh_seed};

/// The fault on the link to each address. They replace the previous rules.
pub(super) type Rules = BTreeMap<Ipv4Addr, Link>;

/// The destinations of the packets that were dropped, delayed or reset since the previous reply.
pub(super) type Affected = BTreeSet<Ipv4Addr>;

const DEVICE: &str = "chaos0";

/// Packets in each queue. Further ones are dropped, as by a router.
const QUEUE_MAX: usize = 16_384;

enum Event {
    Rules(String),
    Packet(Vec<u8>),
    End,
}

struct Relay {
    device: File,
    raw: OwnedFd,
    rules: Rules,
    affected: Affected,
    random: Random,
    /// By the time at which each is due.
    delayed: BTreeSet<(Instant, Ipv4Addr, Vec<u8>)>,
}

pub(crate) fn run() -> Result<()> {
    let mut relay = Relay::open()?;
    let (lines, events) = sync_channel(QUEUE_MAX);
    let packets = lines.clone();
    let mut device = relay.device.try_clone()?;
    // Reading cannot be cancelled, so both threads end with the process.
    std::thread::Builder::new().spawn(move || {
        let all = std::io::stdin().lines().map_while(Result::ok).map(Event::Rules);
        all.chain([Event::End]).try_for_each(|event| lines.send(event))
    })?;
    std::thread::Builder::new().spawn(move || {
        let mut buffer = vec![0; usize::from(u16::MAX)];
        while let Some(packet) = device.read(&mut buffer).ok().and_then(|length| buffer.get(..length)) {
            _ = packets.try_send(Event::Packet(packet.to_vec()));
        }
        packets.send(Event::End)
    })?;
    loop {
        match events.recv_timeout(relay.forward_due()) {
            Ok(Event::Rules(line)) => {
                relay.apply(serde_json::from_str(&line)?)?;
                writeln!(std::io::stdout(), "{}", serde_json::to_string(&std::mem::take(&mut relay.affected))?)?;
            }
            Ok(Event::Packet(packet)) => relay.handle(packet),
            Err(RecvTimeoutError::Timeout) => {}
            Ok(Event::End) | Err(RecvTimeoutError::Disconnected) => return Ok(()),
        }
    }
}

impl Relay {
    fn open() -> Result<Self> {
        // Strict filtering would also drop what arrives from a rerouted address.
        let filter = |name| fs::read_to_string(format!("/proc/sys/net/ipv4/conf/{name}/rp_filter")).unwrap_or_default();
        ensure!(
            filter("all").max(filter("default")).trim() != "1",
            "cannot inject network faults, because the container's reverse path filtering is strict; add `sysctls: \
             [net.ipv4.conf.all.rp_filter=2]` to its service in the Compose file"
        );
        let device = create_device().context("cannot create a TUN device")?;
        ip(&format!("link set {DEVICE} up qlen {QUEUE_MAX}"))?;
        let raw =
            socket(AddressFamily::INET, SocketType::RAW, Some(ipproto::RAW)).context("cannot open a raw socket")?;
        Ok(Self {
            device,
            raw,
            rules: Rules::new(),
            affected: Affected::new(),
            random: Random::new(fresh_seed()),
            delayed: BTreeSet::new(),
        })
    }

    fn apply(&mut self, rules: Rules) -> Result<()> {
        for removed in self.rules.keys().filter(|address| !rules.contains_key(address)) {
            let result = ip(&format!("route del {removed}/32 dev {DEVICE}"));
            // When the container stops, the route disappears with its source address.
            if result.is_err() && ip(&format!("route show dev {DEVICE}"))?.contains(&format!("{removed} ")) {
                result?;
            }
        }
        for added in rules.keys().filter(|address| !self.rules.contains_key(address)) {
            // New connections keep their usual source address. A stopped container has none.
            let source = crate::play::own_address_toward(&added.to_string());
            let source = source.map(|source| format!("src {source}")).unwrap_or_default();
            ip(&format!("route add {added}/32 dev {DEVICE} scope global {source}"))?;
        }
        self.rules = rules;
        Ok(())
    }

    fn handle(&mut self, packet: Vec<u8>) {
        let Some(to) = packet::destination(&packet) else { return };
        match self.rules.get(&to) {
            // A scenario that limits bandwidth is refused before it starts.
            None | Some(Link::Limited(_)) => return self.forward(&packet, to),
            Some(Link::SilentAbove(bytes)) if packet.len() <= *bytes => return self.forward(&packet, to),
            Some(Link::Lossy(percent)) if !self.random.percent((*percent).into()) => return self.forward(&packet, to),
            Some(Link::Slow(delay)) if self.delayed.len() < QUEUE_MAX => {
                self.delayed.insert((Instant::now() + *delay, to, packet));
            }
            Some(Link::Reset) => _ = packet::reset(&packet).map(|reset| self.device.write_all(&reset)),
            Some(Link::Silent | Link::SilentAbove(_) | Link::Lossy(_) | Link::Slow(_)) => {}
        }
        self.affected.insert(to);
    }

    /// Returns the time until the next packet is due.
    fn forward_due(&mut self) -> Duration {
        while let Some((due, to, packet)) = self.delayed.first() {
            if let Some(left) = due.checked_duration_since(Instant::now()) {
                return left;
            }
            self.forward(packet, *to);
            self.delayed.pop_first();
        }
        Duration::MAX
    }

    /// `DONTROUTE` considers only routes of link scope, so it skips those to the device. An error is a lost packet.
    fn forward(&self, packet: &[u8], to: Ipv4Addr) {
        _ = sendto(&self.raw, packet, SendFlags::DONTROUTE | SendFlags::DONTWAIT, &SocketAddrV4::new(to, 0));
    }
}

fn ip(args: &str) -> Result<String> {
    output(Command::new("ip").args(args.split_whitespace())).with_context(|| format!("`ip {args}` has failed"))
}

#[expect(unsafe_code, reason = "a TUN device is created with an ioctl")]
fn create_device() -> Result<File> {
    const TUNSETIFF: Opcode = opcode::write::<i32>(b'T', 202);
    const IFF_TUN: u16 = 0x1;
    const IFF_NO_PI: u16 = 0x1000;
    /// `struct ifreq`.
    #[repr(C)]
    struct Request {
        name: [u8; 16],
        flags: u16,
        padding: [u8; 22],
    }
    let device = File::options().read(true).write(true).open("/dev/net/tun")?;
    let mut request = Request { name: [0; 16], flags: IFF_TUN | IFF_NO_PI, padding: [0; 22] };
    request.name.as_mut_slice().write_all(DEVICE.as_bytes())?;
    // SAFETY: TUNSETIFF reads and writes one `ifreq`. `Request` is at least as large, and any bytes are valid for it.
    unsafe { ioctl(&device, Updater::<TUNSETIFF, Request>::new(&mut request)) }?;
    Ok(device)
}
