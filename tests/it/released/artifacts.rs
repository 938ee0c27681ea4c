//! An artifact of a release describes itself and plans the job `broadcast_rules`. The release's client has attached two files to it.

use std::fs;
use std::io::{Read, Seek, SeekFrom, Write};

use anyhow::{Result, ensure};
use perennial_types::{ArtifactManifest, JobGraph, PlanRequest, ProtocolRange, ShipStrategy, attached_files};

use super::messages::decoded_json;
use super::releases_with;

#[test]
fn the_manifest_and_the_plan_of_a_release_are_read() -> Result<()> {
    for release in releases_with("artifact.tar.gz")? {
        let files = release.unpacked("artifact")?;
        let manifest: ArtifactManifest = decoded_json(&files.path().join("manifest.json"))?;
        ensure!(manifest.protocol.overlaps(ProtocolRange::OURS), "{manifest:?}");
        ensure!(manifest.jobs.iter().any(|job| job == "broadcast_rules"), "{manifest:?}");

        let request: PlanRequest = decoded_json(&files.path().join("request.json"))?;
        assert_eq!(request.job.as_deref(), Some("broadcast_rules"));
        ensure!(request.args.starts_with(&["--keys", "12"].map(str::to_owned)), "{request:?}");
        assert_eq!(request.config.get("parallelism.default").map(String::as_str), Some("3"));

        let graph: JobGraph = decoded_json(&files.path().join("graph.json"))?;
        let heads = graph.vertices.iter().filter_map(|vertex| {
            Some((vertex.operators.first()?.uid.as_str(), vertex.parallelism, vertex.max_parallelism.get()))
        });
        assert_eq!(Vec::from_iter(heads), [("numbers", 3, 16), ("rules", 3, 16), ("multiplied", 3, 16)]);
        let edges = Vec::from_iter(graph.edges.iter().map(|edge| (edge.source, edge.target, edge.ship)));
        assert_eq!(edges, [(0, 2, ShipStrategy::Hash), (1, 2, ShipStrategy::Broadcast)]);
    }
    Ok(())
}

/// The fixture has only the bytes after the program. A hole in a sparse file takes the place of the program.
#[test]
fn files_that_a_release_has_attached_are_found() -> Result<()> {
    for release in releases_with("artifact.tar.gz")? {
        let files = release.unpacked("artifact")?;
        let mut artifact = tempfile::tempfile()?;
        artifact.seek(SeekFrom::Start(decoded_json(&files.path().join("program-bytes.json"))?))?;
        artifact.write_all(&fs::read(files.path().join("attached"))?)?;
        let mut found = Vec::new();
        for file in attached_files(&mut artifact)? {
            let mut content = vec![0; usize::try_from(file.bytes)?];
            artifact.seek(SeekFrom::Start(file.at))?;
            artifact.read_exact(&mut content)?;
            found.push((file.name, content));
        }
        let expected = [("first.txt", &b"to be\n"[..]), ("second.bin", b"\0\xff]")];
        assert_eq!(found, expected.map(|(name, content)| (name.to_owned(), content.to_vec())));
    }
    Ok(())
}
