//! Links that lose only large packets, as with a wrong MTU.

use anyhow::{Context, Result, ensure};
use perennial_rpc::taskmanager::attach;
use perennial_tests::{Flow, Held, wait_for};

use crate::{LIMIT, cluster};

#[test]
#[ignore = "slow: real processes"]
fn a_taskmanager_connects_only_if_large_packets_pass_in_both_directions() -> Result<()> {
    let cluster = cluster().proxied().start()?;
    let proxy = cluster.proxy()?;
    proxy.know(std::process::id(), "test");
    let address = format!("127.0.0.1:{}", proxy.front("jm-1").context("no proxy port")?);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    for (from, to) in [("test", "jm-1"), ("jm-1", "test")] {
        wait_for("a connection", LIMIT, || Ok(runtime.block_on(attach(&address))?))?;
        proxy.set(from, to, Flow::HoldAbove(1400));
        ensure!(runtime.block_on(attach(&address)).is_err(), "it connects although {from} sends only small packets");
        proxy.heal(Held::IsReset);
    }
    Ok(())
}
