//! The crate of `perennial new --sql` is an ordinary job.

use std::fs;
use std::process::Command;

use anyhow::{Result, ensure};

const PROGRAM: &str = env!("CARGO_BIN_EXE_perennial-test-functions");

#[test]
#[ignore = "slow: real processes"]
fn a_program_with_functions_runs_locally_as_a_deployment_and_under_chaos() -> Result<()> {
    let cluster = crate::cluster().taskmanagers(1, 1).start()?;
    cluster.run_cli(&["new", "--sql", "visits"])?;
    let directory = cluster.dir().join("visits");
    ensure!(directory.join("perennial/crates/perennial-sql/src/program.rs").is_file());
    // The workspace has compiled the same `main.rs`.
    fs::create_dir_all(directory.join("target/release"))?;
    std::os::unix::fs::symlink(PROGRAM, directory.join("target/release/visits"))?;

    let local = Command::new(PROGRAM).current_dir(&directory).args(["--file", "job.sql"]).output()?;
    ensure!(str::from_utf8(&local.stdout)?.contains("+U[site1.example, shop, 200]"), "{local:?}");
    let deployed = cluster.run_cli(&["deploy", "visits/job.yaml"])?;
    ensure!(deployed.contains("deployed"), "{deployed}");

    let mut chaos = Command::new(crate::binary());
    chaos.current_dir(&directory).env("TMPDIR", cluster.dir()).args([
        "chaos",
        "run",
        "--job",
        PROGRAM,
        "--fault",
        "kill executor",
        "--untimed",
    ]);
    let chaos = chaos.output()?;
    ensure!(chaos.status.success() && str::from_utf8(&chaos.stdout)?.contains("PASS"), "{chaos:?}");
    Ok(())
}
