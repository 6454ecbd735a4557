//! The profile as a file: settings with their reasons and figures.

use std::fmt::Write;

use super::choice::{Comparison, best};
use super::trials::TriedSetting;
use crate::cli::units::show_bytes;

/// What the file says.
#[derive(Debug, Default)]
pub struct Profile {
    /// Which machine, and what it does: a line each.
    pub about: Vec<String>,
    pub settings: Vec<Chosen>,
    /// What was measured and gains nothing: a line each.
    pub left_out: Vec<String>,
}

/// A setting of the profile.
#[derive(Debug, PartialEq, Eq)]
pub struct Chosen {
    pub key: &'static str,
    pub value: u64,
    pub default: u64,
    /// Why, with the figures that decided it.
    pub reason: String,
}

impl Profile {
    /// Takes what the trials of a setting gave.
    pub fn add(&mut self, tried: &TriedSetting, default: u64, compared: &[Comparison]) {
        let results: Vec<String> = compared.iter().map(show).collect();
        let results = results.join("; ");
        match best(compared) {
            Some(best) => self.settings.push(Chosen {
                key: tried.key,
                value: best.value,
                default,
                reason: format!(
                    "{}. Tried with {}, beside {default}: {results}.",
                    capitalised(tried.reason),
                    tried.load
                ),
            }),
            None => self.left_out.push(format!(
                "{} stays {default} ({}): {results}",
                tried.key, tried.load
            )),
        }
    }

    /// TOML that `serve --profile` takes.
    pub fn text(&self) -> String {
        let mut text = String::new();
        for line in &self.about {
            comment(&mut text, line);
        }
        for chosen in &self.settings {
            text.push('\n');
            comment(&mut text, &chosen.reason);
            // Writing to a string does not fail.
            let _ = writeln!(text, "{} = {}", chosen.key, chosen.value);
        }
        if !self.left_out.is_empty() {
            text.push('\n');
            comment(
                &mut text,
                "Measured, and left as it is, since no value gained a tenth in each round:",
            );
        }
        for line in &self.left_out {
            comment(&mut text, &format!("- {line}"));
        }
        text
    }
}

/// `65536 +3 % appends/s, -2 % processor time`
fn show(compared: &Comparison) -> String {
    let percent = |factor: f64| (factor - 1.0) * 100.0;
    format!(
        "{} {:+.0} % appends/s at {:+.0} % processor time each",
        compared.value,
        percent(compared.rate),
        percent(compared.processor_time),
    )
}

fn capitalised(text: &str) -> String {
    let mut letters = text.chars();
    let first = letters.next().map(|first| first.to_ascii_uppercase());
    first.into_iter().chain(letters).collect()
}

/// The tail cache's setting, which memory and rates decide.
pub fn tail_cache(value: u64, default: u64, usable: u64, rates: Option<(f64, f64)>) -> Chosen {
    let memory = show_bytes(usable);
    let reason = match rates {
        Some((disk, network)) => format!(
            "Consumers that fall behind by no more than this get their records from memory. The disk \
             reads {disk:.0} MB/s, the network takes {network:.0} MB/s. The memory is {memory}; half of \
             it stays free."
        ),
        _ => format!("The budgets of all cores fit into the memory, {memory}."),
    };
    Chosen {
        key: "ringmain.tail.cache.bytes",
        value,
        default,
        reason,
    }
}

/// Adds a comment in lines of at most 100 letters, as long as words allow.
fn comment(text: &mut String, comment: &str) {
    const WIDTH: usize = 100;
    let mut line = "#".to_owned();
    for word in comment.split(' ') {
        if line.len() + 1 + word.len() > WIDTH && line.len() > 1 {
            text.push_str(&line);
            text.push('\n');
            line.truncate(1);
        }
        line.push(' ');
        line.push_str(word);
    }
    text.push_str(line.trim_end());
    text.push('\n');
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::super::trials::TRIED;
    use super::*;
    use crate::config::{BrokerConfig, Overrides};

    #[test]
    fn the_file_has_gains_with_their_figures_and_names_the_rest() {
        let compared = |value, rate, processor_time, is_gain| Comparison {
            value,
            rate,
            processor_time,
            is_gain,
        };
        let mut profile = Profile {
            about: vec!["Measured here.".to_owned()],
            ..Profile::default()
        };
        let [poll, direct] = &TRIED;
        profile.add(
            poll,
            10,
            &[compared(1, 0.8, 0.7, false), compared(50, 1.25, 1.02, true)],
        );
        profile.add(direct, 131_072, &[compared(65_536, 1.02, 0.99, false)]);
        let tail = tail_cache(3 << 30, 256 << 20, 64 << 30, Some((900.0, 2400.0)));
        profile.settings.push(tail);

        let text = profile.text();
        let words = text.replace("\n#", "");
        for part in [
            "# Measured here.",
            "beside 10: 1 -20 % appends/s at -30 % processor time each; 50 +25 % appends/s at +2 %",
            "The disk reads 900 MB/s, the network takes 2400 MB/s. The memory is 64 GiB;",
            "- ringmain.direct.bytes stays 131072 (64 KiB, 32 appends at a time to 8 partitions): 65536 +2 %",
        ] {
            assert!(words.contains(part), "{part} in\n{words}");
        }
        assert!(text.lines().all(|line| line.len() <= 100), "{text}");
        let files = [(Path::new("profile.toml"), text.as_str())];
        let (config, warnings) = BrokerConfig::from_texts(&files, Overrides::default())
            .expect("the broker takes what was written");
        assert!(warnings.is_empty());
        assert_eq!(config.poll.as_micros(), 50);
        assert_eq!(config.tail_cache_bytes, 3 << 30);
        assert_eq!(config.direct_bytes, 131_072);
    }
}
