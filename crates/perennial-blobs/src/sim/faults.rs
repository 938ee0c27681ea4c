//! Injects faults, several at a time.

use std::fs;
use std::sync::Arc;

use tokio::task::JoinSet;
use tokio::time::Instant;

use super::jobs::File;
use super::log::View;
use super::node::{Health, Node};
use super::{World, lock};

const OUTAGES: [(&str, Health); 5] = [
    ("slow disk", Health::SlowDisk),
    ("full disk", Health::FullDisk),
    ("I/O errors", Health::IoErrors),
    ("partitioned", Health::Partitioned),
    ("crashed", Health::Down),
];

impl World {
    /// Returns when all outages are over.
    pub(super) async fn inject_faults(self: &Arc<Self>) {
        let mut outages = JoinSet::new();
        let pause_max_ms = self.random.within(1500..7000);
        while !self.is_healing() {
            self.random.sleep_ms(0..pause_max_ms).await;
            let node = self.random.pick(self.members()).unwrap();
            // Removing a member that does not answer declares its disk lost, which is the operator's decision.
            if *lock(&self.leaving) == Some(node.id) {
                continue;
            }
            match self.random.within(0..10) {
                0..3 if node.health() == Health::Healthy => {
                    let (name, health) = self.random.pick(OUTAGES).unwrap();
                    self.fault(name, node.id.to_string());
                    *lock(&node.health) = health;
                    outages.spawn(Arc::clone(self).outage(node));
                }
                3 => self.wipe(&node),
                _ => self.damage(&node),
            }
        }
        outages.join_all().await;
    }

    pub(super) fn fault(&self, name: &'static str, detail: String) {
        *lock(&self.last_fault) = Instant::now();
        self.note(name, detail);
    }

    async fn outage(self: Arc<Self>, node: Arc<Node>) {
        if node.health() == Health::Down {
            node.kill();
        }
        // Some outlast the timeouts of all calls.
        let limit_ms = if self.random.one_in(4) { 45_000 } else { 15_000 };
        self.random.sleep_ms(100..limit_ms).await;
        if self.members().iter().all(|member| member.id != node.id) {
            return;
        }
        self.note("recovered", node.id);
        if node.health() == Health::Down {
            self.start(node.id, View::new(node.view.state(), node.view.is_old));
        } else {
            *lock(&node.health) = Health::Healthy;
        }
    }

    fn has_copy_elsewhere(&self, node: &Node, file: &File) -> bool {
        let leaving = *lock(&self.leaving);
        let mut others = self.state().voters().into_iter().filter(|id| *id != node.id && Some(*id) != leaving);
        others.any(|id| self.node(id).has_good_copy(file))
    }

    /// Whether every needed file survives the loss of this disk.
    pub(super) fn may_lose(&self, node: &Node) -> bool {
        self.state().needed().iter().all(|file| !node.has_good_copy(file) || self.has_copy_elsewhere(node, file))
    }

    /// Empties the directory of a member, whether it runs or not.
    fn wipe(&self, node: &Node) {
        if self.may_lose(node) {
            self.fault("wiped", node.id.to_string());
            self.record_loss(|file| node.has_good_copy(file));
            fs::remove_dir_all(&node.dir).unwrap();
            fs::create_dir(&node.dir).unwrap();
            for entry in fs::read_dir(&node.old_dir).into_iter().flatten() {
                fs::remove_file(entry.unwrap().path()).unwrap();
            }
        }
    }

    fn damage(&self, node: &Node) {
        let here = self.state().retained().into_iter().filter(|file| node.has_in_use(file));
        let Some(file) = self.random.pick(here).filter(|file| self.has_copy_elsewhere(node, file)) else { return };
        let checksums = node.dir.join(format!("checksums/{}.crc", file.blob.digest));
        let path = if checksums.exists() && self.random.one_in(3) { checksums } else { node.path(&file) };
        let mut content = fs::read(&path).unwrap();
        if content.is_empty() {
            return;
        }
        let at = self.random.within(0..content.len() as u64) as usize;
        let (name, result) = match self.random.within(0..4) {
            0 => ("deleted", fs::remove_file(&path)),
            1 => ("truncated", fs::write(&path, &content[..at])),
            _ => {
                content[at] ^= 1 << self.random.within(0..8);
                ("flipped", fs::write(&path, content))
            }
        };
        result.unwrap();
        self.record_loss(|other| other.blob == file.blob && !node.has_good_copy(other));
        self.fault(name, format!("{:.24}", path.strip_prefix(self.dir.path()).unwrap().to_string_lossy()));
    }
}
