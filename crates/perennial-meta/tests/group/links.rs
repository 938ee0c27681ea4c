//! Links that are slow, or that lose packets.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use perennial_meta::Command;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use crate::harness::{Group, digest, eventually};

/// How a link treats what the connecting end sends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Quality {
    Good,
    /// 2 Mbit/s for each connection.
    Slow,
    /// A connection hangs for good, in both directions, at its first large packet.
    LosesLarge,
    /// Every connection hangs for good in both directions, and neither end learns that the other has closed it.
    Cut,
}

/// A proxy on the way from one member to another.
struct Link {
    quality: watch::Sender<Quality>,
    connections: Arc<AtomicU64>,
}

/// A running group with a link for each ordered pair of members.
async fn linked_group() -> (Group, BTreeMap<(usize, usize), Link>) {
    let (mut group, mut links) = (Group::new(3).await, BTreeMap::new());
    for (from, to) in [(0, 1), (0, 2), (1, 0), (1, 2), (2, 0), (2, 1)] {
        let (listener, back) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), group.address(to));
        group.reaches_at(from, to, listener.local_addr().unwrap().to_string());
        let (quality, current) = watch::channel(Quality::Good);
        let connections = Arc::new(AtomicU64::new(0));
        links.insert((from, to), Link { quality, connections: connections.clone() });
        perennial_base::spawn(async move {
            while let Ok((near, _)) = listener.accept().await {
                connections.fetch_add(1, Ordering::Relaxed);
                perennial_base::spawn(forward(near, back.clone(), current.clone()));
            }
        });
    }
    group.start_all().await;
    group.write(1).await;
    (group, links)
}

async fn forward(near: TcpStream, back: String, quality: watch::Receiver<Quality>) {
    let Ok(far) = TcpStream::connect(back).await else { return };
    near.set_nodelay(true).unwrap();
    far.set_nodelay(true).unwrap();
    let ((mut near_in, mut near_out), (mut far_in, mut far_out)) = (near.into_split(), far.into_split());
    let mut changes = quality.clone();
    let cut = async { changes.wait_for(|quality| *quality == Quality::Cut).await.is_ok() };
    tokio::select! {
        biased;
        true = cut => std::future::pending().await,
        hangs = pass(&mut near_in, &mut far_out, || *quality.borrow()) => if hangs { std::future::pending().await },
        _ = pass(&mut far_in, &mut near_out, || Quality::Good) => {}
    }
}

/// Forwards bytes until the connection ends or hangs. Returns whether it hangs.
async fn pass(from: &mut OwnedReadHalf, to: &mut OwnedWriteHalf, quality: impl Fn() -> Quality) -> bool {
    let mut bytes = vec![0; 5000];
    while let Ok(count @ 1..) = from.read(&mut bytes).await {
        match quality() {
            Quality::Slow => tokio::time::sleep(Duration::from_millis(count as u64 / 250)).await,
            Quality::LosesLarge if count > 3000 => return true,
            Quality::Good | Quality::LosesLarge | Quality::Cut => {}
        }
        if to.write_all(&bytes[..count]).await.is_err() {
            break;
        }
    }
    false
}

fn large(number: u64, bytes: usize) -> Command {
    Command::AddArtifact { digest: digest(number), name: "x".repeat(bytes), size: number, holders: Vec::new() }
}

/// The entry takes 6 s, and is larger than the window of HTTP/2.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "depends on real time"]
async fn a_follower_catches_up_over_a_slow_link_and_hears_heartbeats_meanwhile() {
    let (mut group, links) = linked_group().await;
    let far = group.follower().await;
    group.stop(far).await;
    group.store(group.leader().await).write(large(2, 1_500_000)).await.unwrap();
    for (_, link) in links.iter().filter(|((_, to), _)| *to == far) {
        link.quality.send_replace(Quality::Slow);
    }
    group.start(far).await;
    eventually("the follower has the entry", async || {
        let silence = group.store(far).last_contact().unwrap_or_default();
        assert!(silence < Duration::from_secs(3), "no heartbeat for {silence:?}");
        group.store(far).state().artifact(digest(2)).unwrap()
    })
    .await;
}

/// Heartbeats are small, and would keep a leader that can commit nothing until the pings of its transfers time out after 30 s.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "depends on real time"]
async fn a_leader_whose_large_packets_are_lost_is_replaced() {
    let (group, links) = linked_group().await;
    let leader = group.leader().await;
    for (_, link) in links.iter().filter(|((from, _), _)| *from == leader) {
        link.quality.send_replace(Quality::LosesLarge);
    }
    let replaced = eventually("another member serves", async || {
        group.running().find(|n| *n != leader && group.store(*n).leadership().borrow().serving.is_some())
    });
    let (written, replaced) = tokio::join!(
        group.store(leader).write(large(2, 100_000)),
        tokio::time::timeout(Duration::from_secs(15), replaced)
    );
    written.unwrap_err();
    replaced.unwrap();
}

/// The pings of the connection for transfers would notice the partition only after 30 s.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "depends on real time"]
async fn replication_resumes_soon_after_a_partition() {
    let (group, links) = linked_group().await;
    let (leader, follower) = (group.leader().await, group.follower().await);
    group.await_artifact(follower, 1).await;
    let link = &links[&(leader, follower)];
    let before = link.connections.load(Ordering::Relaxed);
    link.quality.send_replace(Quality::Cut);
    group.write(2).await;
    eventually("the leader reconnects", async || (link.connections.load(Ordering::Relaxed) > before).then_some(()))
        .await;
    link.quality.send_replace(Quality::Good);
    tokio::time::timeout(Duration::from_secs(15), group.await_artifact(follower, 2)).await.unwrap();
}
