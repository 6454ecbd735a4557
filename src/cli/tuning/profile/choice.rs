//! Whether a difference between two series of runs is a gain, a loss or noise.

use serde::Serialize;

use super::goal::{Better, Figure};
use ringmain_base::compact::SortCompact;

/// A smaller change is not worth a setting, however consistent it is.
const CHANGE_MIN: f64 = 0.03;

/// One figure without and with a change.
#[derive(Debug, Clone, Copy, Serialize)]
pub struct Difference {
    #[serde(flatten)]
    pub figure: Figure,
    /// `before` and `after` are medians.
    pub before: f64,
    pub after: f64,
    /// A fraction of `before`: 0.1 is 10% more.
    pub change: f64,
    /// The wider interquartile range of the two series, as a fraction of `before`.
    pub spread: f64,
    pub effect: Effect,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Effect {
    /// By more than the spread, and in every round.
    Better,
    /// By more than the spread, and in all rounds but at most one.
    Worse,
    WithinSpread,
    /// Beyond the spread, but too small, or not in enough rounds.
    Inconclusive,
    /// The figure is informational only.
    NotJudged,
}

impl Difference {
    /// Each series has one value per round, so a lasting disturbance of the host affects both.
    pub fn new(figure: Figure, befores: &[f64], afters: &[f64]) -> Self {
        let ((before, range), (after, other_range)) = (summary(befores), summary(afters));
        let share = |amount: f64| if before > 0.0 { amount / before } else { 0.0 };
        let (change, spread) = (share(after - before), share(range.max(other_range)));
        let rounds = befores.iter().zip(afters);
        let dissenting = rounds.filter(|(before, after)| (*after - *before) * change <= 0.0);
        let is_gain = figure
            .better
            .map(|it| (it == Better::Higher) == (change > 0.0));
        let effect = match (is_gain, dissenting.count()) {
            (None, _) => Effect::NotJudged,
            _ if change.abs() <= spread => Effect::WithinSpread,
            _ if change.abs() < CHANGE_MIN => Effect::Inconclusive,
            (Some(true), 0) => Effect::Better,
            (Some(false), 0 | 1) => Effect::Worse,
            _ => Effect::Inconclusive,
        };
        Self {
            figure,
            before,
            after,
            change,
            spread,
            effect,
        }
    }
}

/// Returns the sum of the improvements, if there are any and no figure got worse.
pub(crate) fn gain(differences: &[Difference]) -> Option<f64> {
    let with = |effect| differences.iter().filter(move |it| it.effect == effect);
    let sum: f64 = with(Effect::Better).map(|it| it.change.abs()).sum();
    (sum > 0.0 && with(Effect::Worse).next().is_none()).then_some(sum)
}

/// The median and the interquartile range.
pub(crate) fn summary(values: &[f64]) -> (f64, f64) {
    let mut sorted = values.to_vec();
    sorted.sort_compact_by(f64::total_cmp);
    let quartile = |which| sorted.get(sorted.len() * which / 4).copied().unwrap_or(0.0);
    (quartile(2), quartile(3) - quartile(1))
}
