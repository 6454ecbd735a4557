//! The result for the terminal, and as a file that `serve --profile` reads.

use serde::Serialize;

use super::choice::{Difference, Effect};
use super::goal::Goal;
use super::trials::{Outcome, ROUNDS, Trial};
use ringmain_base::text::printable;
use ringmain_command::{Column, Listing};
use ringmain_config::cores::core_list;

#[derive(Debug, Serialize)]
pub struct Profile {
    pub goal: Goal,
    pub cores: Vec<usize>,
    pub generator_cores: Vec<usize>,
    pub directory: String,
    /// The settings common to all scratch brokers, as `KEY=VALUE`.
    pub base_settings: Vec<String>,
    /// The `ringmain bench` commands of each run.
    pub loads: Vec<String>,
    pub warnings: Vec<String>,
    #[serde(flatten)]
    pub outcome: Outcome,
}

impl Profile {
    /// Describes the trials and their results.
    pub(crate) fn summary(&self) -> String {
        let Outcome {
            tried,
            winners,
            confirmation,
            recommended,
        } = &self.outcome;
        let rows = tried.iter().map(|trial| {
            let candidate = trial.candidate;
            (
                format!("{}={}", candidate.key, candidate.value),
                &trial.figures[..],
            )
        });
        let mut text = format!(
            "Goal: {}. Broker on {}, load generator on {}. Medians of {ROUNDS} interleaved runs.\n\n{}\n\n",
            self.goal.name(),
            core_list(&self.cores),
            core_list(&self.generator_cores),
            table("TRIED", rows)
        );
        if !winners.is_empty() {
            let names: Vec<String> = winners
                .iter()
                .map(|it| format!("{}={}", it.key, it.value))
                .collect();
            let row = (names.join(" "), &confirmation[..]);
            text += &format!("{}\n\n", table("CONFIRMING RUN", [row].into_iter()));
        }
        for trials in tried.chunk_by(|one, other| one.candidate.key == other.candidate.key) {
            text += &format!("{}\n", self.decision(trials));
        }
        if recommended.is_empty() {
            text += "Nothing is recommended, so before and after are the same.\n";
        }
        text
    }

    /// All `trials` must be for the same setting.
    fn decision(&self, trials: &[Trial]) -> String {
        let (key, current) = (trials[0].candidate.key, trials[0].candidate.current);
        let has = |effect| {
            trials
                .iter()
                .flat_map(|it| &it.figures)
                .any(|it| it.effect == effect)
        };
        let reason = match self.outcome.winners.iter().find(|it| it.key == key) {
            Some(winner) if self.outcome.recommended.contains(winner) => {
                return format!("Recommended: {key}={} instead of {current}.", winner.value);
            }
            Some(_) => "the confirming run did not repeat the gains",
            None if has(Effect::Better) => "what improved one figure made another worse",
            None if has(Effect::Inconclusive) => "no value was at least 3 % better in every round",
            None if has(Effect::Worse) => "the other values were worse or within the spread",
            None => "the differences are within the spread",
        };
        format!("{key} stays {current}: {reason}.")
    }

    /// TOML: the recommended settings, below the measurements as comments.
    pub fn file(&self) -> String {
        let mut comments = vec![
            format!(
                "Written by `ringmain tune profile` {} on {}, for data in {}.",
                env!("CARGO_PKG_VERSION"),
                jiff::Timestamp::now().strftime("%F"),
                self.directory
            ),
            "Use it with `ringmain serve --profile FILE`. --config and other options override it."
                .to_owned(),
            format!(
                "Each run had a new broker with {}, and these loads:",
                self.base_settings.join(", ")
            ),
        ];
        comments.extend(self.loads.iter().map(|it| format!("  ringmain bench {it}")));
        comments.extend(self.warnings.iter().map(|it| format!("Warning: {it}.")));
        comments.push(String::new());
        comments.extend(self.summary().lines().map(str::to_owned));
        let mut text = String::new();
        for comment in comments {
            text += format!("# {}", printable(&comment)).trim_end();
            text.push('\n');
        }
        for setting in &self.outcome.recommended {
            text += &format!("\n{} = {}\n", setting.key, setting.value);
        }
        text
    }
}

fn table<'a>(
    title: &'static str,
    rows: impl Iterator<Item = (String, &'a [Difference])>,
) -> String {
    let mut listing = Listing::new(&[
        Column::Text(title),
        Column::Text("FIGURE"),
        Column::Number("BEFORE"),
        Column::Number("AFTER"),
        Column::Number("CHANGE"),
        Column::Number("SPREAD"),
        Column::Text("RESULT"),
    ]);
    for (mut name, differences) in rows {
        for it in differences {
            let amount = |value: f64| {
                let decimals = if it.before < 100.0 { 3 } else { 0 };
                format!("{value:.decimals$} {}", it.figure.unit)
            };
            let effect = match it.effect {
                Effect::Better => "better",
                Effect::Worse => "worse",
                Effect::WithinSpread => "within the spread",
                Effect::Inconclusive => "inconclusive",
                Effect::NotJudged => "",
            };
            listing.row([
                std::mem::take(&mut name),
                it.figure.name.to_owned(),
                amount(it.before),
                amount(it.after),
                format!("{:+.0} %", 100.0 * it.change),
                format!("{:.0} %", 100.0 * it.spread),
                effect.to_owned(),
            ]);
        }
    }
    listing.text()
}
