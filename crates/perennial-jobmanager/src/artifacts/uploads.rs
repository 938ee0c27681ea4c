//! Artifacts that were uploaded to be run later. The leader reads and writes the list, wherever it is asked for.

use async_trait::async_trait;
use perennial_meta::{Command, Outcome};
use perennial_rpc::dispatcher::Unavailable;
use perennial_rpc::transport;
use perennial_rpc::upload::{AddUploadError, UploadClient, UploadGateway};
use perennial_types::{RequestId, Upload};

use super::ArtifactHandle;
use crate::error::{unreadable, unwritten};
use crate::role::{Route, route_for};

fn client(address: String) -> Result<UploadClient, Unavailable> {
    let unreachable = |error: transport::AddressError| Unavailable::Unreachable { reason: error.to_string() };
    Ok(UploadClient::new(transport::member(&address).map_err(unreachable)?, address))
}

#[async_trait]
impl UploadGateway for ArtifactHandle {
    async fn uploads(&self) -> Result<Vec<Upload>, Unavailable> {
        match route_for(&self.role, self.forwards).await? {
            Route::Here(_) => {
                self.meta.read_barrier().await.map_err(unwritten)?;
                self.meta.state().uploads().map_err(unreadable)
            }
            Route::There(address) => client(address)?.uploads().await,
        }
    }

    async fn add_upload(&self, upload: Upload) -> Result<(), AddUploadError> {
        match route_for(&self.role, self.forwards).await? {
            Route::Here(_) => match self.meta.write(Command::AddUpload(upload)).await.map_err(unwritten)?.outcome {
                Outcome::UnknownArtifact(artifact) => Err(AddUploadError::UnknownArtifact { artifact }),
                _ => Ok(()),
            },
            Route::There(address) => client(address)?.add_upload(upload).await,
        }
    }

    async fn remove_upload(&self, upload: RequestId) -> Result<(), Unavailable> {
        match route_for(&self.role, self.forwards).await? {
            Route::Here(_) => self.meta.write(Command::RemoveUpload { upload }).await.map(drop).map_err(unwritten),
            Route::There(address) => client(address)?.remove_upload(upload).await,
        }
    }
}
