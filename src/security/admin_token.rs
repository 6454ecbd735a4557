//! The secret with which the node's OS user authenticates to admin HTTP. It serves stop hooks, and nodes that accept no
//! log-in.
//!
//! The token is regenerated at each start, so a backup never holds a valid one.
//!
//! A file proves who the caller is. A loopback address proves nothing, and the socket's owner would also admit SSH
//! tunnels and proxies of that user.

use std::fs::{File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use subtle::ConstantTimeEq;

/// In the data directory that has the metadata.
pub const FILE_NAME: &str = "admin-token";
/// The environment variable that gives commands the token file's path.
pub const VARIABLE: &str = "RINGMAIN_ADMIN_TOKEN_FILE";
pub const HEADER: &str = "x-ringmain-admin-token";

#[derive(Clone)]
pub struct AdminToken(String);

impl AdminToken {
    pub(crate) fn random() -> Self {
        Self(URL_SAFE_NO_PAD.encode(rand::random::<[u8; 32]>()))
    }

    /// `None` if the file does not exist, as on a node that is not secured.
    pub fn read(path: &Path) -> io::Result<Option<Self>> {
        match std::fs::read_to_string(path) {
            Ok(text) => Ok(Some(Self(text.trim().to_owned()))),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Overwrites the last token in place, which works on a full disk.
    pub(crate) fn write(&self, path: &Path) -> io::Result<()> {
        let mut options = File::options();
        let mut file = options
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .open(path)?;
        if file.metadata()?.permissions().mode() & 0o077 != 0 {
            file.set_permissions(Permissions::from_mode(0o600))?;
        }
        file.write_all(self.0.as_bytes())?;
        file.set_len(self.0.len() as u64)
    }

    pub fn text(&self) -> &str {
        &self.0
    }

    pub fn matches(&self, given: &[u8]) -> bool {
        self.0.as_bytes().ct_eq(given).into()
    }
}
