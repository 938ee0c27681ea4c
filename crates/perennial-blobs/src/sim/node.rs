//! One process of a member, with the store's real background tasks.

use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use perennial_base::TaskGroup;
use perennial_types::JobManagerId;

use super::jobs::{ARTIFACT_MAGIC, File};
use super::log::View;
use super::network::Network;
use super::{Disk, World, lock};
use crate::feed::Feeds;
use crate::{BlobHandle, BlobStore, Member, Repair, Roster, disk, spawn_scrub, spawn_sweep};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Health {
    Healthy,
    SlowDisk,
    FullDisk,
    IoErrors,
    Partitioned,
    Down,
}

pub(super) struct Node {
    pub(super) id: JobManagerId,
    pub(super) dir: PathBuf,
    /// Where 0.1.5 keeps artifacts.
    pub(super) old_dir: PathBuf,
    pub(super) health: Arc<Mutex<Health>>,
    pub(super) view: Arc<View>,
    pub(super) handle: BlobHandle,
    pub(super) repair: Repair,
    tasks: TaskGroup,
}

impl Node {
    pub(super) fn health(&self) -> Health {
        *lock(&self.health)
    }

    pub(super) fn is_reachable(&self) -> bool {
        !matches!(self.health(), Health::Partitioned | Health::Down)
    }

    pub(super) fn kill(&self) {
        *lock(&self.health) = Health::Down;
        self.tasks.token().cancel();
    }

    /// Runs work in this process. `None` if the process ends first.
    pub(super) async fn run<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        self.tasks.token().run_until_cancelled(work).await
    }

    pub(super) fn path(&self, file: &File) -> PathBuf {
        let name = file.blob.digest.to_string();
        if self.uses_old_copy(file) { self.old_dir.join(name) } else { self.dir.join(&name[..2]).join(name) }
    }

    /// Whether this process runs 0.1.5, and the file is an artifact.
    pub(super) fn uses_old_copy(&self, file: &File) -> bool {
        self.view.is_old && file.content.starts_with(ARTIFACT_MAGIC)
    }

    pub(super) fn has_old_copy(&self, file: &File) -> bool {
        file.is_at(&self.old_dir.join(file.blob.digest.to_string()))
    }

    /// Whether the disk has the right bytes outside quarantine, whatever the store believes.
    pub(super) fn has_in_use(&self, file: &File) -> bool {
        file.is_at(&self.path(file))
    }

    pub(super) fn has_good_copy(&self, file: &File) -> bool {
        let is_in_quarantine = || file.is_at(&self.dir.join(format!("quarantine/{}.damaged", file.blob.digest)));
        self.has_in_use(file) || (!self.uses_old_copy(file) && (is_in_quarantine() || self.has_old_copy(file)))
    }
}

impl World {
    pub(super) fn node(&self, id: JobManagerId) -> Arc<Node> {
        Arc::clone(&lock(&self.nodes)[&id])
    }

    pub(super) fn members(&self) -> Vec<Arc<Node>> {
        self.state().members.iter().map(|member| self.node(member.id)).collect()
    }

    /// Adds a member with an empty disk.
    pub(super) fn add_member(self: &Arc<Self>, voter: bool) -> JobManagerId {
        let id = JobManagerId(lock(&self.nodes).len() as u64 + 1);
        let is_old = !self.state().is_upgraded && self.random.one_in(2);
        self.start(id, View::new(Arc::default(), is_old));
        let member = Member { id, name: id.to_string(), address: id.0.to_string(), voter };
        self.commit(|state| state.members.push(member));
        id
    }

    pub(super) fn old_dir(&self, id: JobManagerId) -> PathBuf {
        self.dir.path().join(format!("{id}-artifacts"))
    }

    pub(super) fn start(self: &Arc<Self>, id: JobManagerId, view: View) {
        let dir = self.dir.path().join(id.to_string());
        let health = Arc::new(Mutex::new(Health::Healthy));
        let disk = Arc::new(Disk { random: Arc::clone(&self.random), health: Arc::clone(&health), began: self.began });
        let store = BlobStore::open_on(dir.clone(), id.to_string(), None, disk::Disk::Simulated(disk)).unwrap();
        let view = Arc::new(view);
        let seen = Arc::clone(&view);
        let roster = move || Roster { this: id, leader: seen.state().leader, members: seen.state().members.clone() };
        let mut handle = BlobHandle::among(roster, Arc::new(store), Network::new(self, id));
        if self.random.one_in(2) {
            // The few small files of a seed reach only such low bounds.
            handle.feeds = Arc::new(Feeds::new(1, 1));
        }
        let old_dir = self.old_dir(id);
        std::fs::create_dir_all(&old_dir).unwrap();
        if !view.is_old {
            handle = handle.with_old_artifacts(Arc::clone(&view), old_dir.clone()).unwrap();
        }
        let tasks = TaskGroup::new();
        spawn_sweep(&tasks, Arc::clone(&view), handle.clone(), || Some(Vec::new()));
        spawn_scrub(&tasks, &handle);
        let repair = Repair::new(Arc::clone(&view), handle.clone());
        let node = Arc::new(Node { id, dir, old_dir, health, view, handle, repair, tasks });
        lock(&self.nodes).insert(id, Arc::clone(&node));
        let world = Arc::clone(self);
        perennial_base::spawn(async move {
            let migrate = async {
                node.handle.import_old_artifacts().await;
                node.handle.spawn_migration(&node.tasks);
            };
            node.run(async { tokio::join!(world.replicate_log(&node), repair_while_leading(&node), migrate) }).await;
            node.repair.stop().await;
        });
    }
}

/// A deposed leader keeps repairing until it hears of its successor.
async fn repair_while_leading(node: &Node) {
    loop {
        while node.view.state().leader != Some(node.id) {
            node.view.changed.notified().await;
        }
        while node.view.state().leader == Some(node.id) {
            tokio::time::sleep(node.repair.round(&mut 0).await).await;
        }
        node.repair.stop().await;
    }
}
