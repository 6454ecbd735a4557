//! `bench compare`: the saved results of two runs side by side, with their spread.
//!
//! Reading order: [`command`], [`input`] (the files), [`side`] (their figures and conditions), [`comparison`], and [`page`].
//!
//! Deliberately absent: confidence intervals. A side has a handful of samples, and their range says as much.

mod command;
mod comparison;
mod input;
pub mod page;
mod side;

use std::path::Path;

pub(crate) use command::{CompareArgs, run};
use comparison::Comparison;
use ringmain_command::Failure;
use side::Side;

fn compare(names: [String; 2], paths: [&Path; 2]) -> Result<Comparison, Failure> {
    let read = |path: &Path| {
        Side::of(&input::read(path)?).map_err(|problem| input::refusal(path, &problem))
    };
    let (a, b) = (read(paths[0])?, read(paths[1])?);
    Comparison::new(names, [&a, &b]).ok_or_else(|| {
        Failure::usage(format!(
            "{} (`bench {}`) and {} (`bench {}`) have no measurement in common; give two results of one benchmark",
            paths[0].display(),
            a.kind,
            paths[1].display(),
            b.kind
        ))
    })
}
