//! Clients that upload and remove artifacts, and a rolling upgrade from 0.1.5 with rollbacks.
//!
//! A member of 0.1.5 is modelled: its store knows no artifacts, and the old calls use its old directory.

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use perennial_types::JobManagerId;

use super::jobs::{ARTIFACT_MAGIC, File};
use super::log::View;
use super::node::{Health, Node};
use super::{World, lock};

const UPLOAD_TIMEOUT: Duration = Duration::from_secs(30);

impl World {
    /// Leaves an artifact as 0.1.5 does, on a majority of a cluster that is about to start.
    pub(super) fn store_old_artifact(&self, members: u64) {
        let file = self.file_with(ARTIFACT_MAGIC);
        let holders = Vec::from_iter((1..=members / 2 + 1).map(JobManagerId));
        for id in &holders {
            fs::create_dir_all(self.old_dir(*id)).unwrap();
            fs::write(self.old_dir(*id).join(file.blob.digest.to_string()), &file.content).unwrap();
        }
        self.commit(|state| state.artifacts.push((file, holders)));
    }

    pub(super) async fn change_artifacts(&self) {
        while !self.is_healing() {
            self.random.sleep_ms(0..9000).await;
            let recorded = self.state().artifacts.iter().map(|(file, _)| file.clone()).collect::<Vec<_>>();
            let Some(file) = self.random.pick(recorded).filter(|_| self.random.one_in(2)) else {
                self.upload(self.file_with(ARTIFACT_MAGIC)).await;
                continue;
            };
            // Like a fault, a removal may fail the reads that it overlaps.
            self.fault("artifact removed", file.to_string());
            self.commit(|state| state.artifacts.retain(|(other, _)| *other != file));
            // Some members still have the file, and have not heard of the removal.
            if self.random.one_in(2) {
                self.upload(file).await;
            }
        }
    }

    async fn upload(&self, file: File) {
        let Some(leader) = self.leader().filter(|leader| !leader.view.is_old) else { return };
        let was_upgraded = self.state().is_upgraded;
        self.commit(|state| state.upload = Some(file.clone()));
        let stored = leader.run(leader.handle.store_artifact(file.blob, file.stream()));
        let stored = tokio::time::timeout(UPLOAD_TIMEOUT, stored).await;
        // The log syncs, sometimes for longer than a member needs to collect garbage.
        self.random.sleep_ms(0..if self.random.one_in(3) { 3000 } else { 300 }).await;
        self.commit(|state| state.upload = None);
        match stored {
            Ok(Some(Ok(stored))) if self.leads(&leader) => {
                self.note(if was_upgraded { "uploaded" } else { "uploaded before the gate" }, &file);
                self.commit(|state| state.artifacts.push((file.clone(), stored.holders.clone())));
                self.check_copies();
                self.check_old_copies(&file, &stored.holders);
            }
            _ => self.note("upload failed", &file),
        }
    }

    /// Members that go back to 0.1.5 find the artifact where the record says.
    fn check_old_copies(&self, file: &File, holders: &[JobManagerId]) {
        let missing = holders.iter().filter(|id| !self.node(**id).has_old_copy(file)).count();
        let losses = lock(&self.losses).get(&file.blob.digest).copied().unwrap_or_default();
        if !self.state().is_upgraded && missing > losses {
            self.violation(format!("{missing} holders of {file} have no old copy after only {losses} losses"));
        }
    }

    /// Restarts members with either release, and opens the feature gate once none runs 0.1.5.
    pub(super) async fn upgrade(self: &Arc<Self>) {
        while !self.state().is_upgraded {
            self.random.sleep_ms(0..8000).await;
            let old = Vec::from_iter(self.members().into_iter().filter(|node| node.view.is_old));
            if old.is_empty() {
                self.note("gate opened", "");
                return self.commit(|state| state.is_upgraded = true);
            }
            let rolls_back = !self.is_healing() && self.random.one_in(3);
            let node = self.random.pick(if rolls_back { self.members() } else { old }).unwrap();
            if node.health() == Health::Healthy && *lock(&self.leaving) != Some(node.id) {
                self.restart(&node, rolls_back);
            }
        }
    }

    fn restart(self: &Arc<Self>, node: &Node, is_old: bool) {
        // Only a failed write leaves a replica without an old copy.
        let is_lost =
            |file: &File| self.state().is_artifact(file) && node.has_good_copy(file) && !node.has_old_copy(file);
        if is_old && self.state().needed().iter().any(is_lost) {
            return;
        }
        self.fault(if is_old { "rolled back" } else { "member upgraded" }, node.id.to_string());
        node.kill();
        self.start(node.id, View::new(node.view.state(), is_old));
    }
}
