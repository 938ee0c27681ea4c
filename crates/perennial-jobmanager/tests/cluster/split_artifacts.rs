//! Artifacts that are stored as a program and its attachments.

use bytes::Bytes;
use perennial_jobmanager::JobManagerHandle;
use perennial_rpc::artifact::{ArtifactGateway, digest_of as digest_of_stream};
use perennial_rpc::dispatcher::request::{AddSplitArtifact, SendRequest};
use perennial_rpc::dispatcher::{DispatcherGateway, ErrorCode, RequestError, SubmitJobError};
use perennial_types::{SplitArtifact, attach_files, attachments_header};
use tempfile::tempdir;

use crate::support::{artifact_bytes, digest_of, job, single, stop, try_upload, until};

/// A program with one attached file.
pub(crate) struct Sample {
    pub(crate) split: SplitArtifact,
    whole: Bytes,
    program: Bytes,
    attachments: Bytes,
}

impl Sample {
    pub(crate) fn new(program: Bytes, rules: &str) -> Self {
        let mut whole = Vec::new();
        attach_files(&program[..], [("rules".to_owned(), rules.as_bytes())], &mut whole).unwrap();
        let whole = Bytes::from(whole);
        let header = attachments_header(program.len() as u64);
        let attachments = Bytes::from([header.into(), whole.slice(program.len()..)].concat());
        let split = SplitArtifact {
            digest: digest_of(&whole),
            size: whole.len() as u64,
            program: digest_of(&program),
            attachments: digest_of(&attachments),
        };
        Self { split, whole, program, attachments }
    }

    /// Uploads the parts that the leader asks for, and returns their number.
    pub(crate) async fn upload(&self, jobmanager: &JobManagerHandle) -> Result<u32, Box<dyn std::error::Error>> {
        let mut count = 0;
        while let Some(missing) = jobmanager.dispatcher().request(AddSplitArtifact(self.split)).await? {
            let part = if missing == self.split.program { &self.program } else { &self.attachments };
            try_upload(&jobmanager.artifacts(), part.clone()).await?;
            count += 1;
        }
        Ok(count)
    }
}

async fn refusal(jobmanager: &JobManagerHandle, split: SplitArtifact) -> Option<ErrorCode> {
    match jobmanager.dispatcher().request(AddSplitArtifact(split)).await {
        Err(RequestError::Refused { code, .. }) => Some(code),
        _ => None,
    }
}

async fn await_feature_gate(jobmanager: &JobManagerHandle, sample: &Sample) {
    let request = AddSplitArtifact(sample.split);
    until("the feature gate is open", async || jobmanager.dispatcher().request(request.clone()).await.is_ok()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn artifacts_share_their_program_and_are_read_whole() {
    let dir = tempdir().unwrap();
    let jobmanager = single(&dir, &[]).await;
    let [first, second] = ["first", "second"].map(|rules| Sample::new(artifact_bytes().into(), rules));
    await_feature_gate(&jobmanager, &first).await;
    for (sample, uploads) in [(&first, 2), (&second, 1), (&first, 0)] {
        assert_eq!(sample.upload(&jobmanager).await.unwrap(), uploads);
        let content = jobmanager.artifacts().get(sample.split.digest).await.unwrap();
        assert_eq!(content.size, sample.split.size);
        assert_eq!(digest_of_stream(content.bytes).await.unwrap(), sample.split.digest);
    }
    stop(jobmanager).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_submission_asks_again_for_a_lost_part() {
    let dir = tempdir().unwrap();
    let jobmanager = single(&dir, &[]).await;
    let sample = Sample::new(artifact_bytes().into(), "rules");
    await_feature_gate(&jobmanager, &sample).await;
    sample.upload(&jobmanager).await.unwrap();
    let digest = sample.split.digest;
    for part in sample.split.parts() {
        std::fs::remove_file(jobmanager.artifacts().local_path(part)).unwrap();
        let refused = jobmanager.dispatcher().submit_job(job(digest, 1)).await;
        assert_eq!(refused, Err(SubmitJobError::UnknownArtifact { digest }));
        assert_eq!(sample.upload(&jobmanager).await.unwrap(), 1);
    }
    jobmanager.dispatcher().submit_job(job(digest, 1)).await.unwrap();
    stop(jobmanager).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn wrong_parts_a_large_artifact_and_one_that_is_stored_whole_are_refused() {
    let dir = tempdir().unwrap();
    let jobmanager = single(&dir, &[("rest.server.max-content-length", "2 mb")]).await;
    let [first, other] = ["first", "other"].map(|rules| Sample::new(artifact_bytes().into(), rules));
    await_feature_gate(&jobmanager, &first).await;
    first.upload(&jobmanager).await.unwrap();
    for wrong in [SplitArtifact { digest: other.split.digest, ..first.split }, SplitArtifact { size: 1, ..first.split }]
    {
        assert_eq!(refusal(&jobmanager, wrong).await, Some(ErrorCode::Other));
    }
    let large = Sample::new(artifact_bytes().into(), &"x".repeat(1 << 20));
    assert_eq!(refusal(&jobmanager, large.split).await, Some(ErrorCode::Limit));
    try_upload(&jobmanager.artifacts(), other.whole).await.unwrap();
    assert_eq!(refusal(&jobmanager, other.split).await, Some(ErrorCode::Other));
    stop(jobmanager).await;
}
