//! The saved profiles, in a folder that only its owner can access: one `NAME.properties` each, and the file `current`,
//! which holds the current profile's name.

use std::fs::{self, DirBuilder, Metadata, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use tempfile::NamedTempFile;

use ringmain_base::text::nearest_name;
use ringmain_config::client::ClientFile;

const NAME_BYTES_MAX: usize = 64;
const EXTENSION: &str = ".properties";
const CURRENT: &str = "current";

pub fn parse_name(text: &str) -> Result<String, String> {
    let is_allowed = |it: char| it.is_ascii_alphanumeric() || matches!(it, '.' | '_' | '-');
    let starts_well = text.starts_with(|it: char| it.is_ascii_alphanumeric());
    match starts_well && text.len() <= NAME_BYTES_MAX && text.chars().all(is_allowed) {
        true => Ok(text.to_owned()),
        false => Err(format!(
            "a profile's name has up to {NAME_BYTES_MAX} letters, digits, `.`, `_` and `-`, and starts with a letter or digit"
        )),
    }
}

/// The methods accept only names that have passed [`parse_name`].
pub struct Profiles {
    dir: PathBuf,
}

impl Profiles {
    pub fn locate() -> Result<Self, String> {
        // The XDG specification says to ignore a relative path.
        let dir_in = |variable| {
            let value = std::env::var_os(variable).map(PathBuf::from);
            value.filter(|it| it.is_absolute())
        };
        let base = dir_in("XDG_CONFIG_HOME").or_else(|| Some(dir_in("HOME")?.join(".config")));
        let base =
            base.ok_or("profiles need a folder; set HOME or XDG_CONFIG_HOME to an absolute path")?;
        Ok(Self {
            dir: base.join("ringmain/profiles"),
        })
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.join(format!("{name}{EXTENSION}"))
    }

    /// In alphabetical order.
    pub fn names(&self) -> Result<Vec<String>, String> {
        let entries = match fs::read_dir(&self.dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries.map_err(|error| cannot("read", &self.dir, &error))?,
        };
        let files = entries.filter_map(|it| it.ok()?.file_name().into_string().ok());
        let mut names: Vec<String> = files
            .filter_map(|it| parse_name(it.strip_suffix(EXTENSION)?).ok())
            .collect();
        names.sort();
        Ok(names)
    }

    pub fn has(&self, name: &str) -> bool {
        self.path(name).symlink_metadata().is_ok()
    }

    pub fn require(&self, name: &str) -> Result<(), String> {
        if self.has(name) {
            return Ok(());
        }
        let names = self.names()?;
        let advice = match nearest_name(name, names.iter().map(String::as_str)) {
            Some(nearest) => format!("did you mean `{nearest}`?"),
            None => "`ringmain profile list` shows the profiles".to_owned(),
        };
        Err(format!("there is no profile `{name}`; {advice}"))
    }

    /// Whether a current profile is set. Returns false if this user cannot access the folder, as when a service has
    /// inherited another user's `HOME`.
    pub(crate) fn has_current(&self) -> bool {
        self.dir.join(CURRENT).symlink_metadata().is_ok()
    }

    pub fn current(&self) -> Result<Option<String>, String> {
        if !self.has_current() {
            return Ok(None);
        }
        let path = self.dir.join(CURRENT);
        let name = read_regular(&path).and_then(|file| match file.text().trim() {
            "" => Ok(None),
            name => parse_name(name).map(Some),
        });
        name.map_err(|reason| {
            format!(
                "{} does not name the current profile: {reason}; run `ringmain profile use NAME` or `ringmain profile use --none`",
                path.display()
            )
        })
    }

    pub fn set_current(&self, name: Option<&str>) -> Result<(), String> {
        let path = self.dir.join(CURRENT);
        match name {
            Some(name) => self.write(&path, &format!("{name}\n")),
            None if self.has_current() => remove(&path),
            None => Ok(()),
        }
    }

    pub fn read(&self, name: &str) -> Result<ClientFile, String> {
        read_regular(&self.path(name))
    }

    /// Fails if others could read the profile's secrets, or redirect commands to a server of theirs.
    pub(crate) fn check_private(&self, name: &str) -> Result<(), String> {
        let path = self.path(name);
        for (path, forbidden_bits, access, mode) in [
            (&self.dir, 0o022, "change", 700),
            (&path, 0o077, "read or change", 600),
        ] {
            let metadata = path.metadata().map_err(|it| cannot("read", path, &it))?;
            check_owner(path, &metadata)?;
            if metadata.mode() & forbidden_bits != 0 {
                let path = path.display();
                return Err(format!(
                    "other users can {access} it; run `chmod {mode} '{path}'`"
                ));
            }
        }
        Ok(())
    }

    pub fn save(&self, name: &str, file: &ClientFile) -> Result<(), String> {
        // Write through a symbolic link, such as one into a dotfiles folder, instead of replacing it.
        let path = self.path(name);
        self.write(&path.canonicalize().unwrap_or(path), file.text())
    }

    pub fn delete(&self, name: &str) -> Result<(), String> {
        remove(&self.path(name))
    }

    /// Replaces the file atomically. Other users can never read its contents.
    fn write(&self, path: &Path, text: &str) -> Result<(), String> {
        let unusable = |error| cannot("write in", &self.dir, &error);
        let mut builder = DirBuilder::new();
        builder.recursive(true).mode(0o700);
        builder.create(&self.dir).map_err(unusable)?;
        check_owner(&self.dir, &self.dir.metadata().map_err(unusable)?)?;
        fs::set_permissions(&self.dir, Permissions::from_mode(0o700)).map_err(unusable)?;
        let replace = || -> io::Result<()> {
            // The temporary file is created with mode 0600.
            let mut file = NamedTempFile::new_in(path.parent().unwrap_or(&self.dir))?;
            file.write_all(text.as_bytes())?;
            file.as_file().sync_all()?;
            file.persist(path)?;
            Ok(())
        };
        replace().map_err(|error| cannot("write", path, &error))
    }
}

/// Reads only a regular file, since opening a FIFO would block forever.
fn read_regular(path: &Path) -> Result<ClientFile, String> {
    match path.metadata() {
        Ok(metadata) if !metadata.is_file() => Err("it is not a regular file".to_owned()),
        _ => ClientFile::read(path),
    }
}

fn check_owner(path: &Path, metadata: &Metadata) -> Result<(), String> {
    match metadata.uid() {
        owner if owner == rustix::process::geteuid().as_raw() => Ok(()),
        owner => Err(format!(
            "{} belongs to user {owner}; run the command as that user, or set HOME to your own",
            path.display()
        )),
    }
}

fn remove(path: &Path) -> Result<(), String> {
    fs::remove_file(path).map_err(|error| cannot("delete", path, &error))
}

fn cannot(verb: &str, path: &Path, error: &io::Error) -> String {
    format!("cannot {verb} {}: {error}", path.display())
}
