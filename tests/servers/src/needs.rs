//! What a test does when a program or a permission is missing. `tests/run` looks for these messages in the output of tests.

use std::io::Write;
use std::path::PathBuf;
use std::{env, io, panic, thread};

/// Where a program is: installed, or beside the builds, where `tests/run` puts some. Without the program this test [fails](lacks).
pub fn program(name: &str) -> PathBuf {
    let beside_builds = env::current_exe().ok().and_then(|test| Some(test.ancestors().nth(3)?.join("tools/bin")));
    let path = env::var_os("PATH").unwrap_or_default();
    let mut files = env::split_paths(&path).chain(beside_builds).map(|directory| directory.join(name));
    files.find(|file| file.is_file()).unwrap_or_else(|| lacks(name))
}

/// A directory that `tests/run` installs beside the builds. Unless it contains `file`, this test [fails](lacks) for lack of `name`.
pub(crate) fn installed(name: &str, directory: &str, file: &str) -> PathBuf {
    let directory = env::current_exe().unwrap().ancestors().nth(3).unwrap().join("tools").join(directory);
    if directory.join(file).exists() { directory } else { lacks(name) }
}

/// Fails this test with one sentence: it needs a program that is not here.
pub fn lacks(program: &str) -> ! {
    eprintln!("this test needs {program}: `tests/run` installs it or says how");
    // A panic would add a place in the code and a backtrace, and neither helps.
    panic::resume_unwind(Box::new(()))
}

/// Says that this test ends without having tried anything, since this user may not do something. The words are seen although the test passes.
pub fn leave_out(right: &str) {
    let thread = thread::current();
    _ = writeln!(io::stderr(), "left out: {} needs {right}", thread.name().unwrap_or("a test"));
}
