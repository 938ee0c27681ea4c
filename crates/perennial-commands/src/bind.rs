//! The addresses that the ports of a process listen on. `decision` has the rules; this file looks up names and reports.

mod decision;

use std::collections::BTreeMap;
use std::net::{IpAddr, ToSocketAddrs};
use std::sync::mpsc;
use std::time::Duration;

use perennial_types::config::options;
use perennial_types::{Configuration, WarningKind};

pub use self::decision::Port;
use self::decision::decide;
use crate::failure::{Exit, Failure};

/// Longest wait for a name. Names of loopback addresses are in `/etc/hosts`, so they need no name server.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// The host to bind each of `ports` to, or every reason why their process must not start. Warnings go to standard error.
pub fn hosts<const N: usize>(config: &Configuration, ports: [Port; N]) -> Result<[String; N], Failure> {
    let (mut known, mut refusals) = (BTreeMap::new(), Vec::new());
    let mut look_up_once = |name: &str| known.entry(name.to_owned()).or_insert_with(|| look_up(name)).clone();
    let bindings = ports.map(|port| {
        decide(port, config, &mut look_up_once)
            .map_err(|refusal| refusals.push(refusal.to_string()))
            .unwrap_or_default()
    });
    if !refusals.is_empty() {
        let hint = "whoever reaches a port without authentication controls the cluster, so open one only on a private \
            network; perennial tls init and perennial token create set up authentication";
        return Err(Failure::new(Exit::Usage, anyhow::anyhow!(refusals.join("\n"))).hint(hint));
    }
    Ok(bindings.map(|binding| {
        binding.warning.iter().for_each(|warning| WarningKind::PossibleFailure.warning(warning).print());
        binding.host
    }))
}

/// The host that a JobManager with this configuration binds its REST port to, if it starts.
pub(crate) fn rest_host(config: &Configuration) -> Option<String> {
    decide(Port::Rest, config, &mut look_up).ok().map(|binding| binding.host)
}

/// Fails if any kind of process would refuse to start. Notes the ports that stay on loopback, because no process can tell
/// whether they are needed elsewhere.
pub(crate) fn check(config: &Configuration) -> Result<(), Failure> {
    let has_probes =
        config.is_set(&options::TASKMANAGER_RPC_PORT) || config.is_set(&options::TASKMANAGER_RPC_BIND_PORT);
    let has_metrics = config.is_set(&options::METRICS_PROM_PORT) || config.is_set(&options::METRICS_PROM_FACTORY);
    let has_history =
        config.is_set(&options::HISTORYSERVER_ARCHIVE_DIRS) || config.is_set(&options::JOBMANAGER_ARCHIVE_DIR);
    hosts(config, [Port::Rpc, Port::Rest, Port::Data])?;
    let optional = [(Port::Probes, has_probes), (Port::Metrics, has_metrics), (Port::History, has_history)];
    for (port, is_used) in [(Port::Rpc, true), (Port::Rest, true), (Port::Data, true)].into_iter().chain(optional) {
        if is_used && port.defaults_to_loopback(config) {
            eprintln!("note: {port} listens only on loopback; for other machines, set {}", port.option().key);
        }
    }
    Ok(())
}

/// The addresses of a name; none if it has none in time. A lookup cannot be cancelled, so it has a thread of its own.
fn look_up(name: &str) -> Vec<IpAddr> {
    let (name, (sender, receiver)) = (name.to_owned(), mpsc::channel());
    // Without a thread the sender is dropped, which ends the wait.
    _ = std::thread::Builder::new().spawn(move || _ = sender.send((name.as_str(), 0).to_socket_addrs()));
    let found = receiver.recv_timeout(LOOKUP_TIMEOUT).ok().and_then(Result::ok);
    found.into_iter().flatten().map(|address| address.ip()).collect()
}
