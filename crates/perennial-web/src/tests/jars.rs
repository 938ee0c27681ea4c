//! Uploads that are refused, and what is listed. Artifacts that really run are in the tests of whole clusters.

use async_trait::async_trait;
use axum::body::Bytes;
use perennial_client::{
    AddUploadError, ArtifactBytes, ArtifactContent, ArtifactGateway, GetArtifactError, PutArtifact, PutArtifactError,
    UploadGateway,
};
use perennial_types::Upload;

use super::*;

/// The id of the newer of two uploads.
const NEWER: &str = "02020202-0202-0202-0202-020202020202_b.jar";

fn listed(number: u8, name: &str) -> Upload {
    let artifact = ArtifactDigest::from_bytes([number; 32]);
    let id = RequestId::from_bytes([number; 16]);
    Upload { id, name: name.to_owned(), artifact, jobs: vec!["words".to_owned()], at_ms: u64::from(number) }
}

#[async_trait]
impl ArtifactGateway for Fake {
    async fn has(&self, _: ArtifactDigest) -> Result<bool, Unavailable> {
        self.led().map(|()| true)
    }

    async fn put(&self, _: PutArtifact, _: ArtifactBytes) -> Result<(), PutArtifactError> {
        Ok(self.led()?)
    }

    async fn put_piece(&self, _: PutArtifact, _: u64, _: Bytes) -> Result<u64, PutArtifactError> {
        unreachable!("REST has whole artifacts")
    }

    async fn get(&self, digest: ArtifactDigest) -> Result<ArtifactContent, GetArtifactError> {
        Err(GetArtifactError::NotFound { digest })
    }
}

#[async_trait]
impl UploadGateway for Fake {
    async fn uploads(&self) -> Result<Vec<Upload>, Unavailable> {
        self.led().map(|()| vec![listed(1, "a"), listed(2, "b.jar")])
    }

    async fn add_upload(&self, _: Upload) -> Result<(), AddUploadError> {
        Ok(self.led()?)
    }

    async fn remove_upload(&self, upload: RequestId) -> Result<(), Unavailable> {
        assert_eq!(upload, RequestId::from_bytes([2; 16]));
        self.led()
    }
}

/// Posts a form with files of these names and sizes.
async fn upload(config: &[(&str, &str)], files: &[(&str, usize)]) -> (StatusCode, String) {
    let mut form = String::new();
    for (name, size) in files {
        let file = "x".repeat(*size);
        form +=
            &format!("--b\r\nContent-Disposition: form-data; name=\"jarfile\"; filename=\"{name}\"\r\n\r\n{file}\r\n");
    }
    post(config, "/v1/jars/upload", "multipart/form-data; boundary=b", form + "--b--\r\n").await
}

async fn post(config: &[(&str, &str)], path: &str, content_type: &str, body: String) -> (StatusCode, String) {
    let mut configuration = Configuration::new();
    for (key, value) in config {
        configuration.set(key, value, Origin::Flag((*key).to_owned())).unwrap();
    }
    let request = Request::post(path).header("content-type", content_type).header("content-length", body.len());
    let response = configured(true, &configuration).oneshot(request.body(Body::from(body)).unwrap()).await.unwrap();
    let status = response.status();
    let answer: Value = serde_json::from_slice(&to_bytes(response.into_body(), 1 << 20).await.unwrap()).unwrap();
    (status, answer["errors"][0].as_str().unwrap_or_default().to_owned())
}

#[tokio::test]
async fn uploads_are_listed_newest_first_and_removed_by_their_ids() {
    let files = get("/jars").await["files"].clone();
    assert_eq!(
        files[0],
        json!({
            "id": NEWER, "name": "b.jar", "uploaded": 2, "entry": [{ "name": "words", "description": "" }]
        })
    );
    assert_eq!(files[1]["name"], "a");
    assert_eq!(ask(app(true), "DELETE", &format!("/jars/{NEWER}")).await, (StatusCode::OK, json!({})));
    for (method, path) in [("DELETE", "/jars/b.jar"), ("POST", "/jars/b.jar/run"), ("GET", "/jars/b.jar/plan")] {
        let (status, body) = ask(app(true), method, path).await;
        assert_eq!((status, &body["errors"][0]), (StatusCode::BAD_REQUEST, &json!("Jar file b.jar does not exist")));
    }
    assert_eq!(ask(app(false), "GET", "/jars").await.0, StatusCode::SERVICE_UNAVAILABLE);
}

#[tokio::test]
async fn uploads_that_are_no_artifacts_are_refused_with_the_reason() {
    for (files, text) in [
        (&[("a.jar", 100)][..], "a.jar is not a Linux executable"),
        (&[], "Exactly 1 file must be sent, received 0"),
        (&[("a", 10), ("b", 10)], "Exactly 1 file must be sent, received 2"),
        (&[("..", 10)], "`..` is not a valid file name"),
    ] {
        let (status, error) = upload(&[], files).await;
        assert!(status == StatusCode::BAD_REQUEST && error.contains(text), "{status}: {error}");
        assert!(!error.contains("/perennial-web-"), "where it lies is nobody's business: {error}");
    }
    let (status, error) = post(&[], "/jars/upload", "application/x-java-archive", "PK".to_owned()).await;
    assert!(status == StatusCode::BAD_REQUEST && error.starts_with("Exactly 1 file must be sent"), "{error}");
}

#[tokio::test]
async fn an_upload_over_the_limit_is_refused_before_and_while_it_is_read() {
    let limit = [("rest.server.max-content-length", "1 kb")];
    for size in [2000, 100_000] {
        let (status, error) = upload(&limit, &[("a", size)]).await;
        assert_eq!(status, StatusCode::PAYLOAD_TOO_LARGE);
        assert!(error.ends_with("Try to raise [rest.server.max-content-length]"), "{error}");
    }
}

#[tokio::test]
async fn without_web_submit_there_are_no_jars() {
    let off = [("web.submit.enable", "false")];
    for path in ["/jars/upload", "/v1/jars/a/run"] {
        let (status, error) = post(&off, path, "application/json", String::new()).await;
        assert!(status == StatusCode::NOT_FOUND && error.contains("web.submit.enable"), "{status}: {error}");
    }
    assert_eq!(get("/config").await["features"]["web-submit"], true);
}
