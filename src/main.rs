//! The `ringmain` command.

use std::process::ExitCode;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    ringmain_cli::main(commit())
}

/// From the build's `RINGMAIN_COMMIT`, from a source archive, or from Git. An archive goes before Git, because it may
/// be unpacked inside another repository.
fn commit() -> &'static str {
    // `git archive` replaces this; see .gitattributes.
    let archived = "$Format:%h$";
    let checked_out = git_version::git_version!(
        args = ["--always", "--exclude=*"],
        fallback = "unknown commit"
    );
    [option_env!("RINGMAIN_COMMIT").unwrap_or(""), archived]
        .into_iter()
        .find(|it| !it.is_empty() && !it.starts_with('$'))
        .unwrap_or(checked_out)
}
