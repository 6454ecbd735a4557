//! The experiment: compares each candidate with the current settings, then tests the winners together in new runs.
//!
//! The best of several noisy series looks better than it is, so the reported figures come only from the second step,
//! which can still reject the winners.

use serde::Serialize;

use super::choice::{Difference, Effect, gain};
use super::goal::{Candidate, Figure};
use ringmain_command::Failure;

/// Each variant runs once per round.
pub(crate) const ROUNDS: usize = 5;

#[derive(Debug, Serialize)]
pub struct Outcome {
    pub(crate) tried: Vec<Trial>,
    /// The best value of each setting that showed a gain.
    pub(crate) winners: Vec<Candidate>,
    /// The winners together against the current settings; empty without winners.
    pub(crate) confirmation: Vec<Difference>,
    /// The winners, if they were confirmed.
    pub(crate) recommended: Vec<Candidate>,
}

#[derive(Debug, Serialize)]
pub struct Trial {
    #[serde(flatten)]
    pub candidate: Candidate,
    pub figures: Vec<Difference>,
}

/// Returns the most measurements that [`run`] takes.
pub(crate) fn runs_max(candidates: &[Candidate]) -> usize {
    ROUNDS * (candidates.len() + 1 + 2)
}

/// `measure` runs the loads with some values changed, and returns one number for each of `figures`.
pub fn run(
    candidates: &[Candidate],
    figures: &[Figure],
    mut measure: impl FnMut(&[Candidate]) -> Result<Vec<f64>, Failure>,
) -> Result<Outcome, Failure> {
    let singles: Vec<&[Candidate]> = candidates.chunks(1).collect();
    let compared = compare(&singles, figures, &mut measure)?;
    let tried = candidates.iter().zip(compared);
    let tried: Vec<Trial> = tried
        .map(|(&candidate, figures)| Trial { candidate, figures })
        .collect();
    let winners: Vec<Candidate> = tried
        .chunk_by(|one, other| one.candidate.key == other.candidate.key)
        .filter_map(best)
        .collect();
    let confirmation = match winners.is_empty() {
        true => Vec::new(),
        false => compare(&[&winners], figures, &mut measure)?.concat(),
    };
    // The same figure must improve again: an improvement in another could be chance.
    let repeats = |trial: &Trial| {
        let mut pairs = trial.figures.iter().zip(&confirmation);
        pairs.any(|(first, again)| first.effect == Effect::Better && again.effect == Effect::Better)
    };
    let mut winning = tried.iter().filter(|it| winners.contains(&it.candidate));
    let is_confirmed = gain(&confirmation).is_some() && winning.all(repeats);
    Ok(Outcome {
        recommended: if is_confirmed {
            winners.clone()
        } else {
            Vec::new()
        },
        tried,
        winners,
        confirmation,
    })
}

fn best(trials: &[Trial]) -> Option<Candidate> {
    let gains = trials
        .iter()
        .filter_map(|it| Some((gain(&it.figures)?, it.candidate)));
    gains
        .max_by(|one, other| one.0.total_cmp(&other.0))
        .map(|it| it.1)
}

/// Compares each variant with the current settings.
fn compare(
    variants: &[&[Candidate]],
    figures: &[Figure],
    measure: &mut impl FnMut(&[Candidate]) -> Result<Vec<f64>, Failure>,
) -> Result<Vec<Vec<Difference>>, Failure> {
    let mut all: Vec<&[Candidate]> = vec![&[]];
    all.extend(variants);
    // Indexed by variant, figure and round.
    let mut series = vec![vec![Vec::new(); figures.len()]; all.len()];
    for round in 0..ROUNDS {
        for position in 0..all.len() {
            // The order rotates, so that drift on the host favours no variant.
            let variant = (round + position) % all.len();
            for (series, value) in series[variant].iter_mut().zip(measure(all[variant])?) {
                series.push(value);
            }
        }
    }
    let differences = |afters: &Vec<Vec<f64>>| {
        let rows = figures.iter().zip(&series[0]).zip(afters);
        rows.map(|((figure, before), after)| Difference::new(*figure, before, after))
            .collect()
    };
    Ok(series[1..].iter().map(differences).collect())
}
