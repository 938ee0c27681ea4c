//! Artifacts that were uploaded to be run later. The leader reads and writes the list, wherever it is asked for.

use async_trait::async_trait;
use perennial_meta::{Command, MetaStore, Outcome};
use perennial_rpc::dispatcher::Unavailable;
use perennial_rpc::transport;
use perennial_rpc::upload::{AddUploadError, UploadClient, UploadGateway};
use perennial_types::{RequestId, Upload};

use super::ArtifactHandle;
use crate::error::{unreadable, unwritten};
use crate::role::{Route, lead_here, route};

/// Who answers.
enum Answering {
    Here(MetaStore),
    There(UploadClient),
}

impl ArtifactHandle {
    async fn answering(&self) -> Result<Answering, Unavailable> {
        if !self.forwards {
            return Ok(Answering::Here(lead_here(&self.role).await?.leadership.meta.clone()));
        }
        match route(&self.role).await? {
            Route::Here(leader) => Ok(Answering::Here(leader.leadership.meta.clone())),
            Route::There(address) => {
                let unreachable =
                    |error: transport::AddressError| Unavailable::Unreachable { reason: error.to_string() };
                Ok(Answering::There(UploadClient::new(transport::member(&address).map_err(unreachable)?, address)))
            }
        }
    }
}

#[async_trait]
impl UploadGateway for ArtifactHandle {
    async fn uploads(&self) -> Result<Vec<Upload>, Unavailable> {
        match self.answering().await? {
            Answering::Here(meta) => {
                meta.read_barrier().await.map_err(unwritten)?;
                meta.state().uploads().map_err(unreadable)
            }
            Answering::There(leader) => leader.uploads().await,
        }
    }

    async fn add_upload(&self, upload: Upload) -> Result<(), AddUploadError> {
        match self.answering().await? {
            Answering::Here(meta) => match meta.write(Command::AddUpload(upload)).await.map_err(unwritten)?.outcome {
                Outcome::UnknownArtifact(artifact) => Err(AddUploadError::UnknownArtifact { artifact }),
                _ => Ok(()),
            },
            Answering::There(leader) => leader.add_upload(upload).await,
        }
    }

    async fn remove_upload(&self, upload: RequestId) -> Result<(), Unavailable> {
        match self.answering().await? {
            Answering::Here(meta) => meta.write(Command::RemoveUpload { upload }).await.map(drop).map_err(unwritten),
            Answering::There(leader) => leader.remove_upload(upload).await,
        }
    }
}
