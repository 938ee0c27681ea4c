//! The invariants. They are checked against the disks, not against what the store believes.

use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

use perennial_rpc::artifact::PutScope;
use perennial_rpc::blob::BlobGateway;
use perennial_rpc::blob_bytes;
use tokio::time::{Instant, sleep};

use super::jobs::{ARTIFACT_MAGIC, File, STATE_MAGIC};
use super::node::{Health, Node};
use super::{HEALING_MAX, World, lock};
use crate::store::Condition;

impl World {
    /// Runs beside the faults. Reads find damage, so in some seeds they are rare, and damage stays hidden for longer.
    pub(super) async fn check_reads(&self) {
        let rarity = self.random.within(1..10);
        let restore = async {
            while !self.is_healing() {
                self.random.sleep_ms(0..rarity * 3000).await;
                let snapshots = Vec::from_iter(self.state().jobs.values().flat_map(|job| job.snapshots.clone()));
                let Some(snapshot) = self.random.pick(snapshots) else { continue };
                let via = self.random.pick(self.members()).unwrap();
                let artifact = self.random.pick(via.view.state().artifacts.clone()).filter(|_| !via.view.is_old);
                if let Some((file, _)) = artifact {
                    self.check_read(&via, &file, None).await;
                }
                for file in &snapshot.files {
                    let start = self.random.within(0..file.blob.bytes);
                    let range = start..self.random.within(start..file.blob.bytes) + 1;
                    self.check_read(&via, file, self.random.one_in(2).then_some(range)).await;
                }
            }
        };
        let watch = async {
            while !self.is_healing() {
                sleep(Duration::from_secs(2)).await;
                self.check_copies();
            }
        };
        tokio::join!(restore, watch);
    }

    pub(super) fn check_copies(&self) {
        let state = self.state();
        let majority = state.voters().len() / 2 + 1;
        for file in state.retained() {
            let holders = || state.members.iter().filter(|member| self.node(member.id).has_good_copy(&file));
            let losses = lock(&self.losses).get(&file.blob.digest).copied().unwrap_or_default();
            let expected = majority.saturating_sub(losses);
            let copies = holders().filter(|member| member.voter).take(expected).count();
            if copies == 0 && holders().next().is_none() {
                self.violation(format!("the last good copy of {file} is gone"));
            } else if copies < expected {
                self.violation(format!("{file} has {copies} of {majority} copies after only {losses} losses"));
            }
        }
    }

    /// Records that the needed files which are `affected` lose a copy.
    pub(super) fn record_loss(&self, affected: impl Fn(&File) -> bool) {
        for file in self.state().needed().into_iter().filter(affected) {
            *lock(&self.losses).entry(file.blob.digest).or_default() += 1;
        }
    }

    async fn check_read(&self, via: &Node, file: &File, range: Option<Range<u64>>) {
        let serves = |node: &Node| {
            let mut replicas = node.handle.store.replicas().into_iter();
            matches!(node.health(), Health::Healthy | Health::FullDisk)
                && node.has_in_use(file)
                && (node.uses_old_copy(file)
                    || replicas
                        .any(|replica| replica.digest == file.blob.digest && replica.condition == Condition::Intact))
        };
        let is_available =
            via.is_reachable() && via.view.state().members.iter().any(|member| serves(&self.node(member.id)));
        let began = Instant::now();
        let Some(read) = via.run(blob_bytes::read(&via.handle, file.blob.digest, range.clone())).await else { return };
        if *lock(&self.last_fault) >= began || !self.state().retained().contains(file) {
            return;
        }
        let Range { start, end } = range.unwrap_or(0..file.blob.bytes);
        match read {
            Ok(bytes) if bytes == file.content[start as usize..end as usize] => self.note("read", file),
            Ok(_) => self.violation(format!("{} returned wrong bytes of {file}", via.id)),
            Err(error) if is_available => self.violation(format!("{} cannot read {file}: {error}", via.id)),
            Err(_) => self.note("unavailable", file),
        }
    }

    /// Nothing is read until the store has healed, so it has to find all damage by itself.
    pub(super) async fn check_convergence(&self) {
        let deadline = Instant::now() + HEALING_MAX;
        loop {
            sleep(Duration::from_secs(10)).await;
            self.check_copies();
            if !lock(&self.report).violations.is_empty() {
                return;
            }
            match self.first_defect() {
                None => break,
                Some(defect) if Instant::now() >= deadline => return self.violation(defect),
                Some(_) => {}
            }
        }
        for file in self.state().retained() {
            let node = self.random.pick(self.members()).unwrap();
            let read = node.handle.read_whole(file.blob.digest).await;
            if !read.is_ok_and(|bytes| bytes == file.content) {
                self.violation(format!("{} cannot restore {file}", node.id));
            }
            if let Err(error) = node.handle.put(file.blob, Duration::ZERO, PutScope::LocalOnly, file.stream()).await {
                self.violation(format!("{} refuses {file}: {error}", node.id));
            }
        }
    }

    fn first_defect(&self) -> Option<String> {
        let voters = self.state().voters();
        let retained = self.state().retained();
        for file in &retained {
            if let Some(id) = voters.iter().find(|id| !self.node(**id).has_in_use(file)) {
                return Some(format!("{id} never gets {file}"));
            }
        }
        let names: Vec<String> = retained.iter().map(|file| file.blob.digest.to_string()).collect();
        // Metadata files have a lease of an hour.
        let is_garbage = |path: &PathBuf| {
            !names.iter().any(|name| path.file_stem() == Some(name.as_ref()))
                && fs::read(path).is_ok_and(|it| it.starts_with(STATE_MAGIC) || it.starts_with(ARTIFACT_MAGIC))
        };
        if let Some(node) = self.members().iter().find(|node| node.old_dir.exists()) {
            return Some(format!("{} never finishes its migration", node.id));
        }
        let garbage = self.members().iter().flat_map(|node| files_below(&node.dir)).find(is_garbage)?;
        Some(format!("the unused file {} is never deleted", garbage.display()))
    }
}

fn files_below(path: &Path) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(path) else { return vec![path.to_owned()] };
    entries.flat_map(|entry| files_below(&entry.unwrap().path())).collect()
}
