//! What is said about checkpoints, to and from the wire.

use perennial_types::{
    CheckpointId, Declined, KeyGroupRange, Location, OperatorRestore, OperatorSnapshot, Packed, RetryCause, StateFile,
    TaskRestore, TaskSnapshot,
};

use super::{all, each, masked, raw, required, text};
use crate::taskmanager::{CheckpointReport, NotifyCheckpoint, TriggerCheckpoint};
use crate::wire::{WireError, id, pb, snapshot_kind};

/// A checkpoint's number, which is never 0.
fn number(number: u64, field: &'static str) -> Result<CheckpointId, WireError> {
    if number == 0 { Err(WireError::missing(field)) } else { Ok(CheckpointId(number)) }
}

fn elements(list: Vec<bytes::Bytes>) -> Vec<Vec<u8>> {
    list.into_iter().map(Into::into).collect()
}

impl From<TriggerCheckpoint> for pb::TriggerCheckpoint {
    fn from(trigger: TriggerCheckpoint) -> Self {
        Self {
            checkpoint: trigger.checkpoint.0,
            kind: pb::SnapshotKind::from(trigger.kind).into(),
            exactly_once: trigger.exactly_once,
            directory: trigger.directory,
            at_ms: trigger.at_ms,
            pack_files: trigger.pack_files,
        }
    }
}

impl TryFrom<pb::TriggerCheckpoint> for TriggerCheckpoint {
    type Error = WireError;

    fn try_from(trigger: pb::TriggerCheckpoint) -> Result<Self, WireError> {
        Ok(Self {
            checkpoint: number(trigger.checkpoint, "trigger_checkpoint.checkpoint")?,
            kind: snapshot_kind(trigger.kind, "trigger_checkpoint.kind")?,
            exactly_once: trigger.exactly_once,
            directory: text(trigger.directory, "trigger_checkpoint.directory")?,
            at_ms: trigger.at_ms,
            pack_files: trigger.pack_files,
        })
    }
}

impl From<NotifyCheckpoint> for pb::NotifyCheckpoint {
    fn from(notice: NotifyCheckpoint) -> Self {
        Self {
            completed: notice.completed.map_or(0, |completed| completed.0),
            aborted: notice.aborted.into_iter().map(|aborted| aborted.0).collect(),
        }
    }
}

impl TryFrom<pb::NotifyCheckpoint> for NotifyCheckpoint {
    type Error = WireError;

    fn try_from(notice: pb::NotifyCheckpoint) -> Result<Self, WireError> {
        let aborted = notice.aborted.into_iter().map(|aborted| number(aborted, "notify_checkpoint.aborted"));
        Ok(Self {
            completed: Some(CheckpointId(notice.completed)).filter(|completed| completed.0 != 0),
            aborted: aborted.collect::<Result<_, _>>()?,
        })
    }
}

impl From<CheckpointReport> for pb::CheckpointReport {
    fn from(report: CheckpointReport) -> Self {
        use pb::checkpoint_report::Result as Wire;
        let leaderless = report.result == Err(Declined::Leaderless);
        let base_gone = matches!(report.result, Err(Declined::Retry(_)));
        Self {
            job: raw(report.job.as_bytes()),
            attempt: Some(report.attempt.into()),
            checkpoint: report.checkpoint.0,
            result: Some(match report.result {
                Ok(snapshot) => Wire::Acked(snapshot.into()),
                Err(declined) => Wire::Declined(declined.to_string()),
            }),
            leaderless,
            base_gone,
        }
    }
}

impl TryFrom<pb::CheckpointReport> for CheckpointReport {
    type Error = WireError;

    fn try_from(report: pb::CheckpointReport) -> Result<Self, WireError> {
        use pb::checkpoint_report::Result as Wire;
        Ok(Self {
            job: id(&report.job, "checkpoint.job")?,
            attempt: required(report.attempt, "checkpoint.attempt")?.try_into()?,
            checkpoint: number(report.checkpoint, "checkpoint.checkpoint")?,
            result: match required(report.result, "checkpoint.result")? {
                Wire::Acked(snapshot) => Ok(snapshot.try_into()?),
                Wire::Declined(_) if report.leaderless => Err(Declined::Leaderless),
                Wire::Declined(reason) if report.base_gone => Err(Declined::Retry(RetryCause::Reported(reason))),
                Wire::Declined(reason) => Err(Declined::Failed(masked(reason))),
            },
        })
    }
}

impl From<TaskSnapshot> for pb::TaskSnapshot {
    fn from(snapshot: TaskSnapshot) -> Self {
        Self {
            operators: all(snapshot.operators),
            finished: snapshot.finished,
            bytes: snapshot.bytes,
            sync_us: snapshot.sync_us,
            async_ms: snapshot.async_ms,
            align_us: snapshot.align_us,
        }
    }
}

impl TryFrom<pb::TaskSnapshot> for TaskSnapshot {
    type Error = WireError;

    fn try_from(snapshot: pb::TaskSnapshot) -> Result<Self, WireError> {
        Ok(Self {
            operators: each(snapshot.operators)?,
            finished: snapshot.finished,
            bytes: snapshot.bytes,
            sync_us: snapshot.sync_us,
            async_ms: snapshot.async_ms,
            align_us: snapshot.align_us,
        })
    }
}

impl From<OperatorSnapshot> for pb::OperatorSnapshot {
    fn from(snapshot: OperatorSnapshot) -> Self {
        Self {
            operator: raw(snapshot.operator.as_bytes()),
            keyed: all(snapshot.keyed),
            list: all(snapshot.list),
            union_list: all(snapshot.union_list),
            broadcast: snapshot.broadcast.map(Into::into),
        }
    }
}

impl TryFrom<pb::OperatorSnapshot> for OperatorSnapshot {
    type Error = WireError;

    fn try_from(snapshot: pb::OperatorSnapshot) -> Result<Self, WireError> {
        Ok(Self {
            operator: id(&snapshot.operator, "snapshot.operator")?,
            keyed: each(snapshot.keyed)?,
            list: elements(snapshot.list),
            union_list: elements(snapshot.union_list),
            broadcast: snapshot.broadcast.map(Into::into),
        })
    }
}

impl From<StateFile> for pb::StateFile {
    fn from(file: StateFile) -> Self {
        let key_groups = file
            .key_groups
            .map(|range| pb::KeyGroupRange { first: u32::from(range.first), last: u32::from(range.last) });
        let digest = file.content_digest().map(|digest| digest.as_bytes().to_vec().into());
        let pack = file.digest.zip(file.packed).map(|(pack, packed)| pb::PackPosition {
            digest: pack.as_bytes().to_vec().into(),
            bytes: packed.pack_bytes,
            offset: packed.offset,
        });
        let inline = file.inline.map(Into::into);
        Self {
            name: file.name,
            bytes: file.bytes,
            crc: file.crc,
            key_groups,
            shared: file.shared,
            digest,
            inline,
            pack,
        }
    }
}

impl TryFrom<pb::StateFile> for StateFile {
    type Error = WireError;

    fn try_from(file: pb::StateFile) -> Result<Self, WireError> {
        let (stored, packed) = match file.pack {
            Some(pack) => {
                let digest = id(&file.digest.unwrap_or_default(), "state_file.digest")?;
                (Some(pack.digest), Some(Packed { digest, offset: pack.offset, pack_bytes: pack.bytes }))
            }
            None => (file.digest, None),
        };
        Ok(Self {
            name: text(file.name, "state_file.name")?,
            shared: file.shared,
            bytes: file.bytes,
            crc: file.crc,
            key_groups: file.key_groups.map(key_groups).transpose()?,
            digest: stored.map(|digest| id(&digest, "state_file.digest")).transpose()?,
            inline: file.inline.map(Into::into),
            packed,
        })
    }
}

fn key_groups(range: pb::KeyGroupRange) -> Result<KeyGroupRange, WireError> {
    let pb::KeyGroupRange { first, last } = range;
    match (u16::try_from(first), u16::try_from(last)) {
        (Ok(first), Ok(last)) if first <= last => Ok(KeyGroupRange { first, last }),
        _ => Err(WireError::invalid(
            "state_file.key_groups",
            format_args!("{first} to {last} is not a range of key groups"),
        )),
    }
}

impl From<TaskRestore> for pb::TaskRestore {
    fn from(restore: TaskRestore) -> Self {
        Self {
            checkpoint: restore.checkpoint.0,
            finished: restore.finished,
            operators: all(restore.operators),
            job_went_on: restore.job_went_on,
            origin: restore.origin.and_then(|origin| serde_json::to_vec(&origin).ok()).map(Into::into),
        }
    }
}

impl TryFrom<pb::TaskRestore> for TaskRestore {
    type Error = WireError;

    fn try_from(restore: pb::TaskRestore) -> Result<Self, WireError> {
        Ok(Self {
            checkpoint: number(restore.checkpoint, "restore.checkpoint")?,
            job_went_on: restore.job_went_on,
            origin: restore.origin.map(|origin| json(&origin, "restore.origin")).transpose()?,
            operators: each(restore.operators)?,
            finished: restore.finished,
        })
    }
}

fn json<T: serde::de::DeserializeOwned>(bytes: &[u8], field: &'static str) -> Result<T, WireError> {
    serde_json::from_slice(bytes).map_err(|error| WireError::invalid(field, error))
}

impl From<OperatorRestore> for pb::OperatorRestore {
    fn from(restore: OperatorRestore) -> Self {
        let located = |(location, file): (Location, StateFile)| pb::LocatedStateFile {
            location: location.into(),
            file: Some(file.into()),
        };
        Self {
            operator: raw(restore.operator.as_bytes()),
            keyed: restore.keyed.into_iter().map(located).collect(),
            list: all(restore.list),
            union_list: all(restore.union_list.to_vec()),
            broadcast: restore.broadcast.map(bytes::Bytes::from_owner),
            repeats_union_list: false,
            repeats_broadcast: false,
            taken: restore.taken.and_then(|taken| serde_json::to_vec(&taken).ok()).map(Into::into),
        }
    }
}

impl TryFrom<pb::OperatorRestore> for OperatorRestore {
    type Error = WireError;

    fn try_from(restore: pb::OperatorRestore) -> Result<Self, WireError> {
        let located = |located: pb::LocatedStateFile| {
            let file = required(located.file, "restore.keyed.file")?.try_into()?;
            Ok::<_, WireError>((Location::new(text(located.location, "restore.keyed.location")?), file))
        };
        Ok(Self {
            operator: id(&restore.operator, "restore.operator")?,
            taken: restore.taken.map(|taken| json(&taken, "restore.taken")).transpose()?,
            keyed: restore.keyed.into_iter().map(located).collect::<Result<_, _>>()?,
            list: elements(restore.list),
            union_list: elements(restore.union_list).into(),
            broadcast: restore.broadcast.as_deref().map(Into::into),
        })
    }
}

#[cfg(test)]
mod tests {
    use perennial_types::FileDigest;

    use super::*;

    #[test]
    fn a_release_that_ignores_packs_receives_the_digest_and_length_of_the_member() {
        let [digest, pack] = [[1; 32], [2; 32]].map(FileDigest::from_bytes);
        let alone = StateFile {
            name: "a.state".to_owned(),
            shared: true,
            bytes: 5,
            crc: 7,
            key_groups: None,
            digest: Some(digest),
            inline: None,
            packed: None,
        };
        let packed = Some(Packed { digest, offset: 8, pack_bytes: 100 });
        let sent = pb::StateFile::from(StateFile { digest: Some(pack), packed, ..alone.clone() });
        assert_eq!(StateFile::try_from(pb::StateFile { pack: None, ..sent }).unwrap(), alone);
    }
}
