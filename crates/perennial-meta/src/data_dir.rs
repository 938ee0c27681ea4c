//! Which directory holds a JobManager's metadata.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use perennial_types::Configuration;
use perennial_types::config::options;
use rustix::process::geteuid;

/// What the default depends on besides the options.
pub(crate) struct Host {
    /// Where this user keeps state that outlives a reboot.
    state_home: Option<PathBuf>,
    /// Whether a directory has this user's metadata.
    has_metadata: fn(&Path) -> bool,
}

impl Host {
    pub(crate) fn of_process() -> Self {
        let xdg = std::env::var_os("XDG_STATE_HOME").map(PathBuf::from);
        Self { state_home: state_home(xdg, geteuid().is_root(), std::env::home_dir()), has_metadata }
    }
}

/// The XDG specification says to ignore relative paths.
fn state_home(xdg: Option<PathBuf>, is_root: bool, home: Option<PathBuf>) -> Option<PathBuf> {
    let default = if is_root { Some("/var/lib".into()) } else { home.map(|home| home.join(".local/state")) };
    xdg.into_iter().chain(default).find(|path| path.is_absolute())
}

/// Any user can create a directory in `/tmp`, so another user's does not count.
fn has_metadata(directory: &Path) -> bool {
    directory.join("meta").symlink_metadata().is_ok_and(|found| found.uid() == geteuid().as_raw())
}

/// The directory that the options name, else a persistent one. `None` if the user has no such directory.
///
/// Defaults are named after the port, so that the JobManagers of one machine have their own.
pub(crate) fn choose(config: &Configuration, rpc_port: u16, host: &Host) -> Option<PathBuf> {
    if let Some(directory) = config.get(&options::JOBMANAGER_DATA_DIR) {
        return Some(directory.into());
    }
    let name = format!("jobmanager-{rpc_port}");
    if let Some(directory) = config.get(&options::PROCESS_WORKING_DIR) {
        return Some(Path::new(&directory).join(name));
    }
    let below = |parent: &Path| parent.join("perennial").join(&name);
    let temporary = below(config.get(&options::IO_TMP_DIRS).as_ref());
    let persistent = host.state_home.as_deref().map(below);
    // Releases before 0.2.0 defaulted to the temporary directory.
    let is_in_use = (host.has_metadata)(&temporary) && !persistent.as_deref().is_some_and(host.has_metadata);
    if config.is_set(&options::IO_TMP_DIRS) || is_in_use { Some(temporary) } else { persistent }
}

#[cfg(test)]
mod tests {
    use perennial_types::config::Origin;

    use super::*;

    #[test]
    fn the_default_is_persistent_unless_an_option_or_existing_metadata_says_otherwise() {
        let (persistent, temporary) = ("/state/perennial/jobmanager-1", "/tmp/perennial/jobmanager-1");
        let [nowhere, in_tmp, in_both]: [fn(&Path) -> bool; 3] = [|_| false, |path| path.starts_with("/tmp"), |_| true];
        for (option, has_metadata, expected) in [
            (None, nowhere, persistent),
            (None, in_tmp, temporary),
            (None, in_both, persistent),
            (Some(("io.tmp.dirs", "/tmp")), in_both, temporary),
            (Some(("process.working-dir", "/srv")), in_tmp, "/srv/jobmanager-1"),
            (Some(("jobmanager.data-dir", "/data")), in_tmp, "/data"),
        ] {
            let mut config = Configuration::new();
            if let Some((key, value)) = option {
                config.set(key, value, Origin::Flag("test".to_owned())).unwrap();
            }
            let host = Host { state_home: Some("/state".into()), has_metadata };
            assert_eq!(choose(&config, 1, &host), Some(expected.into()), "{option:?}");
        }
        assert_eq!(choose(&Configuration::new(), 1, &Host { state_home: None, has_metadata: nowhere }), None);
    }

    #[test]
    fn the_state_home_follows_the_xdg_specification() {
        for (xdg, is_root, home, expected) in [
            (Some("/state"), true, None, Some("/state")),
            (Some("state"), false, Some("/home/a"), Some("/home/a/.local/state")),
            (None, true, Some("/root"), Some("/var/lib")),
            (None, false, None, None),
        ] {
            let [xdg, home, expected] = [xdg, home, expected].map(|path| path.map(PathBuf::from));
            assert_eq!(state_home(xdg, is_root, home), expected);
        }
    }
}
