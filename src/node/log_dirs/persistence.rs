//! Refuses a directory that the system empties when the service stops or the machine restarts.

use std::path::Path;

use ringmain_cluster::directory_check::resolve;
use ringmain_io::mounts::{is_in_memory, mount_of};

/// The Debian unit sets it to `true`. Elsewhere, a temporary directory is a common choice for a trial or a test.
const REQUIRE_VARIABLE: &str = "RINGMAIN_REQUIRE_PERSISTENT_DIRS";

/// `setting` names the directory.
pub(super) fn check(setting: &str, dir: &Path) -> Result<(), String> {
    // Other checks report a path that cannot be resolved.
    let Ok(path) = resolve(dir) else {
        return Ok(());
    };
    let mount = path.ancestors().find(|it| it.exists()).and_then(mount_of);
    let (root, in_memory) = mount.map_or((String::new(), false), |it| {
        (it.root.clone(), is_in_memory(&it))
    });
    let is_required = std::env::var_os(REQUIRE_VARIABLE).is_some_and(|it| it == "true");
    match why_erased(&path, &root, in_memory, is_required) {
        Some(reason) => Err(format!(
            "{} {reason}, and the records would be lost; set `{setting}` to a directory that lasts, such as one in /var/lib/ringmain",
            dir.display()
        )),
        None => Ok(()),
    }
}

/// `mount_root` is the directory of its file system that the path's mount shows.
fn why_erased(
    path: &Path,
    mount_root: &str,
    is_in_memory: bool,
    is_required: bool,
) -> Option<&'static str> {
    if mount_root.contains("/systemd-private-") {
        Some(
            "is in the service's private temporary directory (PrivateTmp=), which systemd erases at each stop",
        )
    } else if !is_required {
        None
    } else if path.starts_with("/tmp") || path.starts_with("/var/tmp") {
        Some("is in a temporary directory, which the system cleans")
    } else {
        is_in_memory.then_some("is held in memory only, which a stop or a reboot empties")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_private_temporary_directory_is_always_refused_and_others_only_in_the_service() {
        let private = "/tmp/systemd-private-1-ringmain.service-a/tmp";
        for (path, root, is_in_memory, expected) in [
            ("/tmp/kraft-combined-logs", private, false, [true, true]),
            ("/tmp/kraft-combined-logs", "/", false, [false, true]),
            ("/var/tmp/logs", "/", false, [false, true]),
            ("/dev/shm/logs", "/", true, [false, true]),
            ("/tmpdata/logs", "/", false, [false, false]),
            (
                "/var/lib/ringmain",
                "/var/lib/ringmain",
                false,
                [false, false],
            ),
        ] {
            let refused = [false, true].map(|required| {
                why_erased(Path::new(path), root, is_in_memory, required).is_some()
            });
            assert_eq!(refused, expected, "{path} {root}");
        }
    }
}
