//! The option `--report`.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use clap::Args;

use ringmain_command::{Failure, is_watched, print_notice};

#[derive(Debug, Clone, Default, Args)]
pub struct PageArgs {
    /// Also write the results as one self-contained HTML page with charts.
    #[arg(long, value_name = "FILE.html")]
    pub report: Option<PathBuf>,
}

impl PageArgs {
    /// Fails if the path is not writable, without modifying it.
    pub fn check(&self) -> Result<(), Failure> {
        let Some(path) = &self.report else {
            return Ok(());
        };
        let tried = match File::create_new(path) {
            Ok(_) => fs::remove_file(path),
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                File::options().append(true).open(path).map(drop)
            }
            Err(error) => Err(error),
        };
        tried.map_err(|error| Failure::usage(cannot_write(path, &error)))
    }

    pub fn write(&self, document: impl FnOnce() -> String) -> Result<(), Failure> {
        let Some(path) = &self.report else {
            return Ok(());
        };
        fs::write(path, document()).map_err(|error| Failure::run(cannot_write(path, &error)))?;
        if is_watched() {
            print_notice(&format!("wrote {}", path.display()));
        }
        Ok(())
    }
}

fn cannot_write(path: &Path, error: &io::Error) -> String {
    let reason = match error.kind() {
        io::ErrorKind::NotFound => "its directory does not exist".to_owned(),
        kind => kind.to_string(),
    };
    format!(
        "cannot write {}: {reason}; give another --report file",
        path.display()
    )
}
