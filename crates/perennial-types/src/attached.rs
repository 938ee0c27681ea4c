//! Files that are attached to a job's program, and the two parts in which a cluster stores such an artifact.
//!
//! ```text
//! artifact     program | file | file | … | index | offset of the index | MAGIC
//! attachments   header | file | file | … | index | offset of the index | MAGIC
//! ```
//! The system runs a program whatever follows it, and the artifact's digest says which files a job has. The index is a JSON array of
//! [`AttachedFile`]. The header is [`ATTACHMENTS_MAGIC`] and the program's length; the bytes after it are those of the artifact, so a stored
//! offset always counts from the start of the program. Numbers have 8 bytes, little endian.

use std::fs::{self, File};
use std::io::{self, BufReader, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::ArtifactDigest;

const MAGIC: [u8; 8] = *b"\0files/1";

/// The first bytes of attachments that are stored without their program.
pub const ATTACHMENTS_MAGIC: [u8; 8] = *b"\0parts/1";

/// Length of [`attachments_header`].
pub const ATTACHMENTS_HEADER_BYTES: u64 = 16;

/// An artifact that is stored as two others, so that artifacts with the same program share its bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SplitArtifact {
    /// SHA-256 of the whole artifact, by which jobs and revisions name it.
    pub digest: ArtifactDigest,
    /// Length of the whole artifact in bytes.
    pub size: u64,
    /// The program alone.
    pub program: ArtifactDigest,
    /// [`attachments_header`], and all bytes after the program.
    pub attachments: ArtifactDigest,
}

impl SplitArtifact {
    /// The program and the attachments.
    pub fn parts(&self) -> [ArtifactDigest; 2] {
        [self.program, self.attachments]
    }
}

/// A file behind a program.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AttachedFile {
    /// Its name, without directories.
    pub name: String,
    /// Its offset in the file whose index was read.
    pub at: u64,
    /// Its length.
    pub bytes: u64,
}

/// Writes an artifact: a program, and files with their names behind it.
pub fn attach_files<R: Read>(
    mut program: impl Read,
    files: impl IntoIterator<Item = (String, R)>,
    artifact: &mut impl Write,
) -> io::Result<()> {
    let mut at = io::copy(&mut program, artifact)?;
    let mut index = Vec::new();
    for (name, mut file) in files {
        let bytes = io::copy(&mut file, artifact)?;
        index.push(AttachedFile { name, at, bytes });
        at += bytes;
    }
    artifact.write_all(&serde_json::to_vec(&index)?)?;
    artifact.write_all(&at.to_le_bytes())?;
    artifact.write_all(&MAGIC)
}

/// What replaces a program of this length in front of its attachments.
pub fn attachments_header(program_bytes: u64) -> Vec<u8> {
    [ATTACHMENTS_MAGIC, program_bytes.to_le_bytes()].concat()
}

/// The length of an artifact's program, or `None` if the artifact is not to be split.
///
/// A program that ends with attachments of its own stays whole: alone, it would extract those instead of ignoring them.
pub fn split_offset(artifact: &mut (impl Read + Seek)) -> io::Result<Option<u64>> {
    let Some(offset) = attached_files(artifact)?.iter().map(|file| file.at).min() else { return Ok(None) };
    let [_, magic] = read_words(artifact, SeekFrom::Start(offset.saturating_sub(16)))?;
    Ok((magic != MAGIC).then_some(offset))
}

fn read_words(file: &mut (impl Read + Seek), position: SeekFrom) -> io::Result<[[u8; 8]; 2]> {
    let mut words = [[0; 8]; 2];
    file.seek(position)?;
    file.read_exact(words.as_flattened_mut())?;
    Ok(words)
}

/// The files in an artifact, or in its attachments alone. Each of them is whole, and its name one that a directory can have.
pub fn attached_files(artifact: &mut (impl Read + Seek)) -> io::Result<Vec<AttachedFile>> {
    let [at, MAGIC] = read_words(artifact, SeekFrom::End(-16))? else { return Ok(Vec::new()) };
    // An offset that wraps around fails the checks below.
    let shift = match read_words(artifact, SeekFrom::Start(0))? {
        [ATTACHMENTS_MAGIC, program_bytes] => u64::from_le_bytes(program_bytes).wrapping_sub(ATTACHMENTS_HEADER_BYTES),
        _ => 0,
    };
    let at = u64::from_le_bytes(at).wrapping_sub(shift);
    let damaged = |why: String| {
        let text = format!("the index of the files attached to the program is damaged: {why}");
        io::Error::new(io::ErrorKind::InvalidData, text)
    };
    artifact.seek(SeekFrom::Start(at)).map_err(|error| damaged(error.to_string()))?;
    let mut index = serde_json::Deserializer::from_reader(BufReader::new(artifact));
    let mut files = Vec::<AttachedFile>::deserialize(&mut index).map_err(|error| damaged(error.to_string()))?;
    for file in &mut files {
        file.at = file.at.wrapping_sub(shift);
        let is_whole = file.at.checked_add(file.bytes).is_some_and(|end| end <= at);
        if !is_whole || Path::new(&file.name).file_name().is_none_or(|name| *name != *file.name) {
            return Err(damaged(format!("{file:?}")));
        }
    }
    Ok(files)
}

/// Where a job's process opens its attached files, given the path of its request or spec. Jobs of every release look there.
pub fn attached_files_directory(request: &Path) -> PathBuf {
    request.with_file_name("files")
}

/// Copies the [`attached_files`] into a directory. Other users cannot read the copies, which may hold secrets.
pub fn extract_attached_files(artifact: &Path, directory: &Path) -> io::Result<()> {
    let mut artifact = File::open(artifact)?;
    for file in attached_files(&mut artifact)? {
        fs::create_dir_all(directory)?;
        artifact.seek(SeekFrom::Start(file.at))?;
        let mut copy = File::options().write(true).create_new(true).mode(0o600).open(directory.join(file.name))?;
        io::copy(&mut (&artifact).take(file.bytes), &mut copy)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::io::Cursor;

    use super::*;

    #[test]
    fn files_are_found_behind_a_program_as_they_were() {
        let program = b"\x7fELF and at least sixteen bytes";
        let files = [("a.txt".to_owned(), &b"first"[..]), ("empty".to_owned(), b""), ("b".to_owned(), b"]\0[")];
        let mut artifact = Vec::new();
        attach_files(&program[..], files.clone(), &mut artifact).unwrap();
        assert!(artifact.starts_with(program));
        let found = attached_files(&mut Cursor::new(&artifact)).unwrap();
        let found = found.into_iter().map(|file| (file.name, &artifact[file.at as usize..][..file.bytes as usize]));
        assert_eq!(found.collect::<Vec<_>>(), files);
        assert_eq!(attached_files(&mut Cursor::new(program)).unwrap(), []);
    }

    #[test]
    fn attachments_without_their_program_keep_their_bytes() {
        let mut artifact = Vec::new();
        attach_files(&[7; 100][..], [("a".to_owned(), &b"first"[..])], &mut artifact).unwrap();
        assert_eq!(split_offset(&mut Cursor::new(&artifact)).unwrap(), Some(100));
        let attachments = [&attachments_header(100), &artifact[100..]].concat();
        let index = br#"[{"name":"a","at":100,"bytes":5}]"#;
        assert_eq!(attachments, [&b"\0parts/1d\0\0\0\0\0\0\0first"[..], index, b"i\0\0\0\0\0\0\0\0files/1"].concat());
        let found = attached_files(&mut Cursor::new(&attachments)).unwrap();
        assert_eq!(found, [AttachedFile { name: "a".to_owned(), at: ATTACHMENTS_HEADER_BYTES, bytes: 5 }]);
        for program_bytes in [0, 99, 1000, u64::MAX] {
            let wrong = [&attachments_header(program_bytes), &artifact[100..]].concat();
            attached_files(&mut Cursor::new(wrong)).unwrap_err();
        }
    }

    #[test]
    fn an_artifact_without_files_or_with_files_in_its_program_is_not_split() {
        let attach = |program: &[u8]| {
            let mut artifact = Vec::new();
            attach_files(program, [("a".to_owned(), &b"first"[..])], &mut artifact).unwrap();
            artifact
        };
        assert_eq!(split_offset(&mut Cursor::new([7; 100])).unwrap(), None);
        assert_eq!(split_offset(&mut Cursor::new(attach(&attach(&[7; 100])))).unwrap(), None);
    }

    #[test]
    fn a_damaged_index_is_an_error() {
        let refused = |artifact: &[u8], reason: &str| {
            let error = attached_files(&mut Cursor::new(artifact)).unwrap_err().to_string();
            assert!(error.contains("attached to the program is damaged") && error.contains(reason), "{error}");
        };
        let end = |at: u64| [&at.to_le_bytes()[..], &MAGIC].concat();
        refused(&end(0), "expected value");
        refused(&end(u64::MAX), "");
        for (name, at, bytes) in
            [("a", 3, 5), ("a", u64::MAX, 1), ("../a", 0, 1), ("/a", 0, 1), ("..", 0, 1), ("", 0, 1)]
        {
            let index = serde_json::to_vec(&[AttachedFile { name: name.to_owned(), at, bytes }]).unwrap();
            refused(&[&b"program"[..], &index, &end(7)].concat(), &format!("name: {name:?}"));
        }
    }
}
