//! `ringmain completions` and `ringmain man`: files generated from the clap definitions.

use std::path::{Path, PathBuf};
use std::{fs, io};

use clap::{Args, Command};
use clap_complete::Shell;
use clap_mangen::Man;

use super::Failure;
use ringmain_base::text::counted;
use ringmain_command::output::{Output, print_line};

/// Print a shell completion script.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ringmain completions bash > ~/.local/share/bash-completion/completions/ringmain
  ringmain completions zsh > ~/.zfunc/_ringmain    # a directory in $fpath
  ringmain completions fish > ~/.config/fish/completions/ringmain.fish")]
pub(super) struct CompletionsArgs {
    /// Shell to generate the script for
    #[arg(value_enum)]
    shell: Shell,
}

/// Write a man page for each command.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ringmain man ~/.local/share/man/man1
  man ringmain-topic-create")]
pub(super) struct ManArgs {
    /// Output directory; created if it is missing
    dir: PathBuf,
}

pub(super) fn completions(args: &CompletionsArgs, mut root: Command) -> Result<(), Failure> {
    let name = root.get_name().to_owned();
    // Into a buffer, because the generator panics on a write error.
    let mut output = Output::new();
    clap_complete::generate(args.shell, &mut root, name, output.buffer());
    output.flush()
}

pub(super) fn man(args: &ManArgs, root: Command) -> Result<(), Failure> {
    let mut root = root.disable_help_subcommand(true);
    root.build();
    let dir = args.dir.display();
    let count = fs::create_dir_all(&args.dir)
        .and_then(|()| write_pages(&root, &args.dir))
        .map_err(|error| {
            Failure::run(format!(
                "cannot write man pages to {dir}: {error}; give a writable directory"
            ))
        })?;
    print_line(&format!("wrote {} to {dir}", counted(count, "man page")))
}

/// Writes the pages of a command and its subcommands, and returns their number.
fn write_pages(command: &Command, dir: &Path) -> io::Result<u64> {
    let page = Man::new(command.clone()).source(concat!("ringmain ", env!("CARGO_PKG_VERSION")));
    let mut roff = Vec::new();
    page.render(&mut roff)?;
    let mut text = String::new();
    for line in String::from_utf8_lossy(&roff).lines() {
        text += &match line {
            ".SH EXTRA" => ".SH NOTES\n".to_owned(),
            // An example, which roff must not justify or join with the next line.
            _ if line.starts_with("  ") => format!(".nf\n{line}\n.fi\n"),
            _ => format!("{line}\n"),
        };
    }
    fs::write(dir.join(page.get_filename()), text)?;
    let subcommands = command.get_subcommands().filter(|it| !it.is_hide_set());
    Ok(1 + subcommands
        .map(|it| write_pages(it, dir))
        .sum::<io::Result<u64>>()?)
}
