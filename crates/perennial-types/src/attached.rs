//! Files that a job brings with it, behind the program in its artifact.
//!
//! ```text
//! program | file | file | … | index | where the index begins: 8 bytes, little endian | MAGIC
//! ```
//! The system runs a program whatever stands behind it. So its files are stored, copied, cached and deleted with it, and the
//! artifact's digest says which ones a job has. The index is a JSON array of [`AttachedFile`].

use std::io::{self, BufReader, Read, Seek, SeekFrom, Write};
use std::path::Path;

use serde::{Deserialize, Serialize};

const MAGIC: [u8; 8] = *b"\0files/1";

/// A file behind a program.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AttachedFile {
    /// Its name, without directories.
    pub name: String,
    /// Where in the artifact it begins.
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

/// The files behind a program; most have none. Each of them is whole, and its name one that a directory can have.
pub fn attached_files(artifact: &mut (impl Read + Seek)) -> io::Result<Vec<AttachedFile>> {
    let mut end = [0; 16];
    artifact.seek(SeekFrom::End(-(end.len() as i64)))?;
    artifact.read_exact(&mut end)?;
    let Some((at, _)) = end.split_first_chunk().filter(|(_, magic)| **magic == MAGIC) else { return Ok(Vec::new()) };
    let at = u64::from_le_bytes(*at);
    let damaged = |why: String| {
        let text = format!("the index of the files attached to the program is damaged: {why}");
        io::Error::new(io::ErrorKind::InvalidData, text)
    };
    artifact.seek(SeekFrom::Start(at)).map_err(|error| damaged(error.to_string()))?;
    let mut index = serde_json::Deserializer::from_reader(BufReader::new(artifact));
    let files = Vec::<AttachedFile>::deserialize(&mut index).map_err(|error| damaged(error.to_string()))?;
    let is_sound = |file: &AttachedFile| {
        file.at.checked_add(file.bytes).is_some_and(|end| end <= at)
            && Path::new(&file.name).file_name().is_some_and(|name| *name == *file.name)
    };
    match files.iter().find(|file| !is_sound(file)) {
        Some(file) => Err(damaged(format!("{file:?}"))),
        None => Ok(files),
    }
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
