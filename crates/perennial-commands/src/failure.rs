//! How commands end: exit codes, and errors with the next step.

use std::process::ExitCode;

use perennial_client::{
    AddressError, ArtifactFileError, CancelJobError, DeploymentError, DisposeSavepointError, GetError, GroupError,
    PrepareError, PutArtifactError, RequestSnapshotError, RescaleJobError, RoleError, SubmitError, SubmitJobError,
    Unavailable,
};

use perennial_security::SecurityError;
use perennial_types::config::Origin;

use crate::{not_an_artifact, output};

/// How a command ended. The numbers are in `--help`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exit {
    /// It did what it was asked.
    Done = 0,
    /// It did not.
    Failed = 1,
    /// It was asked for something that makes no sense.
    Usage = 2,
    /// No leader, or nobody was reached.
    Unavailable = 3,
    /// Certificates that cannot be used, or a token that does not allow it.
    Denied = 4,
    /// What it was asked about does not exist.
    NotFound = 5,
    /// The cluster refused.
    Refused = 6,
    /// Time is over; what was waited for may still come.
    TimedOut = 7,
    /// The job it waited for failed.
    JobFailed = 8,
    /// The cluster answers, but is not well.
    Degraded = 9,
    /// A scenario has shown nothing: its job never ran steadily, a fault hit nobody, or the scenario was skipped.
    Inconclusive = 10,
    /// A scenario could not be carried out.
    Harness = 11,
    /// Ctrl-C.
    Interrupted = 130,
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        ExitCode::from(exit as u8)
    }
}

/// An error with what to do about it.
#[derive(Debug)]
pub struct Failure {
    error: anyhow::Error,
    hint: Option<String>,
    exit: Exit,
}

impl Failure {
    /// An error, and how the command ends with it.
    pub fn new(exit: Exit, error: impl Into<anyhow::Error>) -> Self {
        Self { error: error.into(), hint: None, exit }
    }

    /// An error about a file that the user has named: [`Exit::NotFound`] if the file does not exist, else `exit`.
    pub fn of_file(exit: Exit, error: impl Into<anyhow::Error>) -> Self {
        let error = error.into();
        let mut causes = error.chain().filter_map(|cause| cause.downcast_ref::<std::io::Error>());
        let is_missing = causes.any(|cause| cause.kind() == std::io::ErrorKind::NotFound);
        Self::new(if is_missing { Exit::NotFound } else { exit }, error)
    }

    /// An error about the token file, which has nothing to do with certificates.
    pub fn of_token_file(error: SecurityError) -> Self {
        let hint = match &error {
            SecurityError::Read { .. } => {
                "check the token file's path and permissions; perennial token create creates the file"
            }
            _ => "correct or delete the invalid line of the token file; perennial token create adds a new token",
        };
        Self::of_security(error, hint)
    }

    /// `hint` applies unless this user may not read a file, as when root has created it for a service.
    fn of_security(error: SecurityError, hint: &str) -> Self {
        let hint = match &error {
            SecurityError::Read { path, source } if source.kind() == std::io::ErrorKind::PermissionDenied => format!(
                "this process's user needs access to the file and its directory. For the systemd units, run: sudo \
                 chown perennial {}. In the image, the user is 9999",
                path.display()
            ),
            _ => hint.to_owned(),
        };
        Self::new(Exit::Denied, error).hint(hint)
    }

    /// The same with another exit code.
    pub fn with_exit(self, exit: Exit) -> Self {
        Self { exit, ..self }
    }

    /// The same with the next step.
    pub fn hint(self, hint: impl Into<String>) -> Self {
        Self { hint: Some(hint.into()), ..self }
    }

    /// The same with the line of a file that caused it.
    pub(crate) fn at(self, origin: Origin) -> Self {
        Self { error: self.error.context(origin), ..self }
    }

    /// Whether no leader answered.
    pub fn is_unavailable(&self) -> bool {
        self.exit == Exit::Unavailable
    }

    pub(crate) fn is_denied(&self) -> bool {
        self.exit == Exit::Denied
    }

    /// The error with all its causes.
    pub fn reason(&self) -> String {
        format!("{:#}", self.error)
    }

    /// Prints the error with all its causes and the next step, and gives the exit code.
    pub fn report(&self) -> Exit {
        // The crate's own macro would escape the colours.
        let text = perennial_types::terminal::message(&self.to_string());
        std::eprintln!("{}", output::highlight(&text, &std::io::stderr()));
        self.exit
    }
}

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "error: {}", self.reason())?;
        match &self.hint {
            Some(hint) => write!(f, "\nhint: {hint}"),
            None => Ok(()),
        }
    }
}

impl From<anyhow::Error> for Failure {
    fn from(error: anyhow::Error) -> Self {
        Self::new(Exit::Failed, error)
    }
}

impl From<Unavailable> for Failure {
    fn from(error: Unavailable) -> Self {
        let hint = match &error {
            Unavailable::Unreachable { .. } => {
                "start a JobManager (perennial jobmanager), or specify a running one: --endpoints HOST:PORT \
                 (PERENNIAL_ENDPOINTS)"
            }
            Unavailable::NoLeader { .. } => {
                "a majority of the JobManagers must be running; perennial status shows which are running"
            }
            // What is wrong is said with the next step.
            Unavailable::Denied { .. } => return Self::new(Exit::Denied, error),
            Unavailable::Store { .. } => "check the leader's log, then try again",
            Unavailable::NoRoom { .. } => {
                let hint = "free disk space on that JobManager, or lower its jobmanager.data-dir.min-free-space or \
                     jobmanager.blobs.min-free-space; running jobs are not affected";
                return Self::new(Exit::Refused, error).hint(hint);
            }
        };
        Self::new(Exit::Unavailable, error).hint(hint)
    }
}

impl From<GetError> for Failure {
    fn from(error: GetError) -> Self {
        match error {
            GetError::Unavailable(error) => error.into(),
            GetError::NotFound(_) => Self::new(Exit::NotFound, error)
                .hint("perennial list -a shows all jobs, and perennial tm list shows the TaskManagers"),
        }
    }
}

impl From<GroupError> for Failure {
    fn from(error: GroupError) -> Self {
        match error {
            GroupError::Unavailable(error) => error.into(),
            GroupError::UnknownMember(_) => Self::new(Exit::NotFound, error)
                .hint("perennial member list shows the JobManagers, and perennial tm list shows the TaskManagers"),
            GroupError::Refused(_) => Self::new(Exit::Refused, error),
        }
    }
}

impl From<RescaleJobError> for Failure {
    fn from(error: RescaleJobError) -> Self {
        match error {
            RescaleJobError::Unavailable(error) => error.into(),
            RescaleJobError::UnknownJob { .. } => {
                Self::new(Exit::NotFound, error).hint("perennial list --all shows every job")
            }
            RescaleJobError::AlreadyEnded { .. } | RescaleJobError::Refused { .. } => Self::new(Exit::Refused, error),
        }
    }
}

impl From<DeploymentError> for Failure {
    fn from(error: DeploymentError) -> Self {
        let hint = match error {
            DeploymentError::Unavailable(error) => return error.into(),
            DeploymentError::Busy { .. } => {
                "perennial deployment list shows the change in progress; retry when it has finished, or abort it with perennial \
                 deployment abort"
            }
            DeploymentError::CannotRestore { .. } => {
                "nothing was changed; to start from another savepoint, pass --from-savepoint (see `perennial \
                 savepoint list`). To discard state instead, add one of these lines to the job file, for this upgrade \
                 only: `allow-non-restored-state: true` (drops the state of removed operators) or `upgrade-mode: \
                 stateless` (drops all state)"
            }
            _ => "nothing was changed",
        };
        Self::new(Exit::Refused, error).hint(hint)
    }
}

impl From<SecurityError> for Failure {
    fn from(error: SecurityError) -> Self {
        let hint = "if you have no certificates yet, create them with perennial tls init and set security.ssl.dir to \
         their directory";
        Self::of_security(error, hint)
    }
}

impl From<AddressError> for Failure {
    fn from(error: AddressError) -> Self {
        Self::new(Exit::Usage, error).hint("--endpoints takes a comma-separated list of host:port")
    }
}

impl From<PrepareError> for Failure {
    fn from(error: PrepareError) -> Self {
        if let PrepareError::File(
            ArtifactFileError::NotExecutable { path }
            | ArtifactFileError::NotAProgram { path }
            | ArtifactFileError::NotAnArtifact { path },
        ) = &error
            && let Some(failure) = not_an_artifact::explain(path)
        {
            return failure;
        }
        let hint = match &error {
            PrepareError::File(ArtifactFileError::Missing { .. }) => {
                return Self::new(Exit::NotFound, error).hint("build the artifact first, or correct the path");
            }
            PrepareError::File(ArtifactFileError::NotExecutable { path }) => {
                format!("if the file is the job's executable, run chmod +x {}", path.display())
            }
            PrepareError::File(ArtifactFileError::WrongMachine { .. }) => format!(
                "build the artifact for the cluster's machines: cargo build --release --target {}-unknown-linux-gnu",
                std::env::consts::ARCH
            ),
            PrepareError::File(ArtifactFileError::Read { .. }) => "check the file and its permissions".to_owned(),
            PrepareError::File(_) => {
                "a job artifact is a program whose main calls perennial::JobRegistry::run".to_owned()
            }
            PrepareError::Role(RoleError::TimedOut { .. }) => {
                "the job's main function should only build the job graph; if that needs more time, pass -D \
                 jobmanager.plan-timeout=30s"
                    .to_owned()
            }
            PrepareError::Role(_) => {
                "check the job's arguments (after the executable's path); for more details, run the executable \
                 directly"
                    .to_owned()
            }
            PrepareError::TooOld { .. } | PrepareError::Protocol { .. } => {
                format!(
                    "rebuild the artifact with version {} of the Rust library \
                    `perennial`",
                    env!("CARGO_PKG_VERSION")
                )
            }
            PrepareError::UnknownJob { path, .. } | PrepareError::AmbiguousJob { path, .. } => {
                format!("perennial info {path} shows its jobs; choose one with --job-classname NAME")
            }
        };
        Self::new(Exit::Failed, error).hint(hint)
    }
}

impl From<SubmitError> for Failure {
    fn from(error: SubmitError) -> Self {
        let (exit, hint) = match error {
            SubmitError::Unavailable(error) => return error.into(),
            SubmitError::Upload { source: PutArtifactError::TooLarge { .. }, .. } => (
                Exit::Refused,
                "build the artifact with --release and strip = true, or raise rest.server.max-content-length",
            ),
            SubmitError::Upload { source: PutArtifactError::WrongTarget { .. }, .. } => {
                (Exit::Refused, "build the artifact for the cluster's machines: cargo build --release --target …")
            }
            SubmitError::Upload { .. } => (
                Exit::Refused,
                "if the artifact (the job's executable) is still being written, wait until it is complete, then run \
                 the command again",
            ),
            SubmitError::Submit(SubmitJobError::InvalidGraph { .. }) => {
                (Exit::Refused, "the artifact's perennial library is faulty or incompatible; rebuild the artifact")
            }
            SubmitError::Submit(SubmitJobError::CannotRestore { .. }) => (
                Exit::Refused,
                "nothing was changed; perennial savepoint inspect PATH shows the savepoint's contents, and perennial \
                 savepoint check PATH ARTIFACT shows whether the job can restore it",
            ),
            SubmitError::Submit(SubmitJobError::CannotCheckpoint { .. }) => {
                (Exit::Refused, "nothing was changed; correct the job's options and submit it again")
            }
            SubmitError::Submit(_) => (Exit::Refused, "run the command again"),
        };
        Self::new(exit, error).hint(hint)
    }
}

impl From<CancelJobError> for Failure {
    fn from(error: CancelJobError) -> Self {
        match error {
            CancelJobError::Unavailable(error) => error.into(),
            CancelJobError::UnknownJob { .. } => {
                Self::new(Exit::NotFound, error).hint("perennial list -a shows all jobs")
            }
            CancelJobError::AlreadyEnded { .. } => {
                Self::new(Exit::Refused, error).hint("there is nothing left to cancel")
            }
        }
    }
}

impl From<DisposeSavepointError> for Failure {
    fn from(error: DisposeSavepointError) -> Self {
        match error {
            DisposeSavepointError::Unavailable(error) => error.into(),
            DisposeSavepointError::Missing { .. } => {
                Self::new(Exit::NotFound, error).hint("specify the directory that holds the file _metadata")
            }
            DisposeSavepointError::Refused { .. } => {
                Self::new(Exit::Refused, error).hint("perennial savepoint inspect PATH shows the savepoint's contents")
            }
        }
    }
}

impl From<RequestSnapshotError> for Failure {
    fn from(error: RequestSnapshotError) -> Self {
        let (exit, hint) = match error {
            RequestSnapshotError::Unavailable(error) => return error.into(),
            RequestSnapshotError::UnknownJob { .. } => (Exit::NotFound, "perennial list -a shows all jobs"),
            RequestSnapshotError::AlreadyEnded { .. } => {
                (Exit::Refused, "savepoints and checkpoints need a running job")
            }
            RequestSnapshotError::NoDirectory { .. } => (
                Exit::Usage,
                "specify a directory that all JobManagers and TaskManagers can access: perennial savepoint JOB DIR, or set \
                 execution.checkpointing.savepoint-dir for the cluster",
            ),
            RequestSnapshotError::InvalidDirectory { .. } => {
                (Exit::Usage, "specify a directory that all JobManagers and TaskManagers can access")
            }
            RequestSnapshotError::TooMany { .. } => {
                (Exit::Refused, "wait until some of the pending requests have completed")
            }
        };
        Self::new(exit, error).hint(hint)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_shows_its_causes_and_the_next_step() {
        let source = PutArtifactError::TooLarge { size: 7, limit: 5 };
        let failure = Failure::from(SubmitError::Upload { path: "./job".to_owned(), source });
        assert_eq!(
            failure.to_string(),
            "error: cannot upload artifact ./job: it has 7 bytes, more than the limit of 5 bytes \
             (rest.server.max-content-length)\n\
             hint: build the artifact with --release and strip = true, or raise rest.server.max-content-length"
        );
        assert_eq!(failure.exit, Exit::Refused);
    }

    #[test]
    fn an_invalid_token_file_gets_no_hint_about_certificates() {
        let failure = Failure::of_token_file(SecurityError::unusable(std::path::Path::new("tokens"), "line 1"));
        assert!(failure.to_string().contains("hint: correct or delete the invalid line"), "{failure}");
        assert!(!failure.to_string().contains("tls"), "{failure}");
        assert_eq!(failure.exit, Exit::Denied);
    }

    #[test]
    fn unreachable_clusters_have_their_own_exit_code() {
        let failure = Failure::from(Unavailable::Unreachable { reason: "a:1: connection refused".to_owned() });
        assert_eq!(failure.exit as u8, 3);
        assert!(
            failure
                .to_string()
                .starts_with("error: no JobManager answers: a:1: connection refused\nhint: start a JobManager")
        );
    }

    #[test]
    fn the_hint_for_an_unreadable_key_or_token_file_names_the_owner() {
        let error = || SecurityError::Read { path: "/f".into(), source: std::io::ErrorKind::PermissionDenied.into() };
        for failure in [Failure::from(error()), Failure::of_token_file(error())] {
            assert!(failure.to_string().contains("chown perennial /f"), "{failure}");
        }
    }
}
