//! Uploads of artifacts, and the directory in which 0.1.5 kept them.

use std::os::unix::fs::PermissionsExt;

use bytes::Bytes;
use perennial_jobmanager::{JobManager, JobManagerHandle, StartError};
use perennial_rpc::artifact::{ArtifactBytes, ArtifactGateway, PutArtifact, PutArtifactError, PutScope};
use perennial_rpc::blob::BlobGateway;
use perennial_rpc::blob_bytes::chunks;
use perennial_rpc::dispatcher::Unavailable;
use perennial_rpc::upload::UploadGateway;
use perennial_types::{ArtifactDigest, RequestId, Upload};
use tempfile::tempdir;
use tokio_stream::StreamExt;

use crate::support::{artifact_bytes, config, digest_of, single, stop, try_upload, until, upload};

fn announce(content: &[u8]) -> PutArtifact {
    let size = content.len() as u64;
    PutArtifact { digest: digest_of(content), name: "job".to_owned(), size, scope: PutScope::Replicated }
}

async fn read(jobmanager: &JobManagerHandle, digest: ArtifactDigest) -> Vec<u8> {
    let content = jobmanager.artifacts().get(digest).await.unwrap();
    content.bytes.collect::<Result<Vec<_>, _>>().await.unwrap().concat()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_artifact_is_one_private_blob_however_often_it_is_stored() {
    let dir = tempdir().unwrap();
    let jobmanager = single(&dir, &[]).await;
    upload(&jobmanager.artifacts()).await;
    let digest = upload(&jobmanager.artifacts()).await;
    assert!(read(&jobmanager, digest).await == artifact_bytes());
    assert_eq!(jobmanager.blobs().list().await.unwrap().len(), 1);
    let mode = jobmanager.artifacts().local_path(digest).metadata().unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600, "nobody else reads it");
    until("it is not counted as a checkpoint file", async || jobmanager.blobs().counts().files == 0).await;
    stop(jobmanager).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_not_as_announced_leaves_nothing_behind() {
    let dir = tempdir().unwrap();
    let jobmanager = single(&dir, &[("rest.server.max-content-length", "2000 b")]).await;
    let (artifacts, large) = (jobmanager.artifacts(), artifact_bytes());
    let content = &large[..1000];
    let refused = artifacts.put(announce(b"other"), chunks(content.to_vec())).await;
    assert_eq!(refused, Err(PutArtifactError::DigestMismatch { actual: digest_of(content) }));
    for size in [10, large.len() as u64] {
        let refused = artifacts.put(PutArtifact { size, ..announce(&large) }, chunks(large.clone())).await;
        assert!(matches!(refused, Err(PutArtifactError::TooLarge { limit: 2000, .. })), "{refused:?}");
    }
    let broken: ArtifactBytes = Box::pin(tokio_stream::iter([Err(std::io::ErrorKind::ConnectionReset.into())]));
    artifacts.put(announce(content), broken).await.unwrap_err();
    assert_eq!(jobmanager.blobs().list().await, Ok(Vec::new()));
    stop(jobmanager).await;
}

/// As the client sends them, and begins again after a failure.
#[tokio::test(flavor = "multi_thread")]
async fn pieces_follow_each_other_and_become_the_artifact() {
    let dir = tempdir().unwrap();
    let jobmanager = single(&dir, &[]).await;
    let content = Bytes::from(artifact_bytes()).slice(..1000);
    for (from, to, received) in [(0, 400, 400), (0, 400, 400), (600, 1000, 400), (400, 1000, 1000), (0, 400, 1000)] {
        let piece = content.slice(from..to);
        assert_eq!(jobmanager.artifacts().put_piece(announce(&content), from as u64, piece).await, Ok(received));
    }
    assert_eq!(jobmanager.artifacts().has(digest_of(&content)).await, Ok(true));
    assert_eq!(read(&jobmanager, digest_of(&content)).await, content);
    stop(jobmanager).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_blob_store_refuses_an_upload_for_good() {
    let dir = tempdir().unwrap();
    let jobmanager = single(&dir, &[("jobmanager.blobs.min-free-space", "1000000 tb")]).await;
    let refused = try_upload(&jobmanager.artifacts(), artifact_bytes().into()).await;
    let Err(PutArtifactError::Unavailable(Unavailable::NoRoom { reason })) = refused else { panic!("{refused:?}") };
    assert!(reason.contains("jobmanager.blobs.min-free-space"), "{reason}");
    stop(jobmanager).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flipped_bit_is_counted_once_and_the_next_upload_repairs_it() {
    let dir = tempdir().unwrap();
    let jobmanager = single(&dir, &[]).await;
    let digest = upload(&jobmanager.artifacts()).await;
    until("it is known as an artifact", async || jobmanager.blobs().counts().files == 0).await;
    until("it has no old copy", async || !jobmanager.data_dir().join("artifacts").exists()).await;
    let mut flipped = artifact_bytes();
    flipped[500] ^= 1;
    std::fs::write(jobmanager.artifacts().local_path(digest), flipped).unwrap();
    for _ in 0..2 {
        jobmanager.artifacts().get(digest).await.unwrap_err();
        let counts = jobmanager.blobs().counts();
        assert_eq!((counts.damaged_artifacts, counts.damaged), (1, 0));
    }
    assert_eq!(jobmanager.artifacts().has(digest).await, Ok(false));
    upload(&jobmanager.artifacts()).await;
    assert!(read(&jobmanager, digest).await == artifact_bytes());
    stop(jobmanager).await;
}

/// A backup copies the artifacts of its snapshot, whatever has happened since.
#[tokio::test(flavor = "multi_thread")]
async fn an_artifact_can_be_read_after_its_record_was_removed() {
    let dir = tempdir().unwrap();
    let jobmanager = single(&dir, &[]).await;
    let artifacts = jobmanager.artifacts();
    let digest = upload(&artifacts).await;
    let id = RequestId::random();
    artifacts
        .add_upload(Upload { id, name: "job".to_owned(), artifact: digest, jobs: Vec::new(), at_ms: 0 })
        .await
        .unwrap();
    artifacts.remove_upload(id).await.unwrap();
    assert_eq!(artifacts.has(digest).await, Ok(false));
    assert!(std::fs::read(artifacts.download(digest).await.unwrap()).unwrap() == artifact_bytes());
    stop(jobmanager).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_old_directory_is_served_from_the_start_and_then_removed() {
    let dir = tempdir().unwrap();
    let jobmanager = single(&dir, &[]).await;
    let digest = upload(&jobmanager.artifacts()).await;
    let (blob, old) = (jobmanager.artifacts().local_path(digest), jobmanager.data_dir().join("artifacts"));
    stop(jobmanager).await;
    std::fs::create_dir_all(&old).unwrap();
    std::fs::copy(&blob, old.join("copy")).unwrap();
    std::fs::rename(old.join("copy"), old.join(digest.to_string())).unwrap();
    std::fs::remove_file(blob).unwrap();

    let in_use = std::fs::File::open(&old).unwrap();
    in_use.lock().unwrap();
    let other = tempdir().unwrap();
    std::fs::create_dir(other.path().join("data")).unwrap();
    std::os::unix::fs::symlink(&old, other.path().join("data/artifacts")).unwrap();
    assert!(matches!(JobManager::start(&config(&other, &[])).await, Err(StartError::Owner(_))));
    drop(in_use);

    let jobmanager = single(&dir, &[]).await;
    assert!(read(&jobmanager, digest).await == artifact_bytes());
    until("the directory is gone", async || !old.exists()).await;
    assert!(read(&jobmanager, digest).await == artifact_bytes());
    stop(jobmanager).await;
}
