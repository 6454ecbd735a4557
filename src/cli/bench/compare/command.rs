//! `bench compare`: its options and its table.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use clap::Args;

use super::{Comparison, compare, page};
use crate::bench::page::number;
use ringmain_base::text::{counted, printable};
use ringmain_command::output::print_result;
use ringmain_command::{Column, Failure, Listing};
use ringmain_loadgen::PageArgs;

#[derive(Debug, Args)]
#[command(after_help = "\
Each file holds the --json output of one benchmark, of this or an earlier version. Runs that were
appended to the same file are samples of one side; `bench all` and `scale` have several in each
run. A side is called better only if the ranges of the samples do not overlap.

Examples:
  ringmain bench all --bootstrap 127.0.0.1:9092 --json > kafka.json
  ringmain bench all --bootstrap 127.0.0.1:19092 --json > ringmain.json
  ringmain bench compare kafka.json ringmain.json --report compare.html
  for i in 1 2 3 4 5; do ringmain bench produce --json >> before.json; done")]
pub struct CompareArgs {
    /// Results of the baseline.
    #[arg(value_name = "A.json")]
    a: PathBuf,
    /// Results to compare with it.
    #[arg(value_name = "B.json")]
    b: PathBuf,
    /// Names of the two sides [default: the names of the files].
    #[arg(long, value_name = "A,B", value_parser = parse_names)]
    names: Option<[String; 2]>,
    /// Print one JSON object instead of a table.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    page: PageArgs,
}

fn parse_names(text: &str) -> Result<[String; 2], String> {
    match text.split(',').map(str::trim).collect::<Vec<_>>()[..] {
        [a, b] if !a.is_empty() && !b.is_empty() => Ok([a.to_owned(), b.to_owned()]),
        _ => Err("give two names, such as Kafka,Ringmain".to_owned()),
    }
}

pub fn run(args: &CompareArgs) -> Result<(), Failure> {
    args.page.check()?;
    let identity = |path: &Path| path.metadata().ok().map(|it| (it.dev(), it.ino()));
    if let Some(page) = args.page.report.as_deref().and_then(identity)
        && [identity(&args.a), identity(&args.b)].contains(&Some(page))
    {
        return Err(Failure::usage(
            "--report would overwrite one of the results; give another file",
        ));
    }
    let comparison = compare(args.names(), [&args.a, &args.b])?;
    args.page.write(|| page::page(&comparison).document())?;
    print_result(args.json, &comparison, || text(&comparison))
}

impl CompareArgs {
    fn names(&self) -> [String; 2] {
        let paths = [&self.a, &self.b];
        let stems = paths.map(|it| {
            it.file_stem()
                .unwrap_or_default()
                .to_string_lossy()
                .into_owned()
        });
        match &self.names {
            Some(names) => names.clone(),
            None if stems[0] == stems[1] => paths.map(|it| it.display().to_string()),
            None => stems,
        }
    }
}

fn text(comparison: &Comparison) -> String {
    let mut listing = Listing::new(&[
        Column::Text(""),
        Column::Number("A"),
        Column::Text("SPREAD"),
        Column::Number("B"),
        Column::Text("SPREAD"),
        Column::Number("B/A"),
        Column::Text("RESULT"),
    ]);
    for load in &comparison.loads {
        listing.row([load.title.as_str(), "", "", "", "", "", ""]);
        for figure in &load.figures {
            let [a, b] = figure.sides;
            listing.row([
                format!("  {}, {}", figure.name, figure.unit),
                number(a.median),
                a.range_text(),
                number(b.median),
                b.range_text(),
                figure.ratio_text(),
                figure.result.text().to_owned(),
            ]);
        }
    }
    let mut text = String::new();
    for ((letter, name), runs) in ["A", "B"]
        .iter()
        .zip(&comparison.names)
        .zip(comparison.runs)
    {
        text += &format!(
            "{letter}: {} ({})\n",
            printable(name),
            counted(runs as u64, "run")
        );
    }
    text += &format!("\n{}\n", listing.text());
    for warning in &comparison.warnings {
        text += &format!("\nwarning: {}", printable(warning));
    }
    text.trim_end().to_owned()
}
