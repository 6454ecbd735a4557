//! Experiments on synthetic measurements.

use std::path::Path;

use serde_json::json;

use super::busy::{Disturbance, between};
use super::choice::{Difference, Effect};
use super::goal::{Candidate, Figure, Goal};
use super::text::Profile;
use super::trials::{self, ROUNDS};
use ringmain_config::{BrokerConfig, Overrides};

fn figures(goal: Goal) -> Vec<Figure> {
    goal.loads(2)
        .into_iter()
        .flat_map(|it| it.figures)
        .collect()
}

fn load(profile: &str) -> BrokerConfig {
    let files = [(Path::new("profile.toml"), profile)];
    let (config, warnings) = BrokerConfig::from_texts(&files, Overrides::default()).unwrap();
    assert!(warnings.is_empty(), "{warnings:?}");
    config
}

/// `rates` takes the changes and the run's number, and returns the MB/s of the two loads. Also returns all runs.
fn experiment(rates: impl Fn(&[Candidate], usize) -> [f64; 2]) -> (Profile, Vec<Vec<Candidate>>) {
    let goal = Goal::Throughput;
    let mut runs = Vec::new();
    let outcome = trials::run(&goal.candidates(&load("")), &figures(goal), |changes| {
        let [large, small] = rates(changes, runs.len());
        runs.push(changes.to_vec());
        Ok(vec![large, small, 1.0])
    });
    let profile = Profile {
        goal,
        cores: vec![0],
        generator_cores: vec![1],
        directory: "/data\nringmain.poll.us = 7".to_owned(),
        base_settings: Vec::new(),
        loads: Vec::new(),
        warnings: Vec::new(),
        outcome: outcome.unwrap(),
    };
    (profile, runs)
}

fn has(changes: &[Candidate], value: u64) -> f64 {
    f64::from(u8::from(changes.iter().any(|it| it.value == value)))
}

#[test]
fn a_gain_exceeds_the_spread_and_shows_in_every_round() {
    let before = [100.0, 101.0, 99.0, 100.0, 100.0];
    let rows = [
        ([110.0, 112.0, 109.0, 300.0, 111.0], Effect::Better),
        ([110.0, 112.0, 109.0, 90.0, 111.0], Effect::Inconclusive),
        ([102.0, 102.0, 102.0, 102.0, 102.0], Effect::Inconclusive),
        ([102.0, 150.0, 110.0, 104.0, 130.0], Effect::WithinSpread),
        ([90.0, 91.0, 89.0, 120.0, 90.0], Effect::Worse),
        (before, Effect::WithinSpread),
    ];
    let (rate, latency) = (figures(Goal::Throughput)[0], figures(Goal::Latency)[0]);
    for (after, effect) in rows {
        assert_eq!(
            Difference::new(rate, &before, &after).effect,
            effect,
            "{after:?}"
        );
    }
    assert_eq!(
        Difference::new(latency, &before, &[80.0; 5]).effect,
        Effect::Better
    );
    assert_eq!(
        Difference::new(rate, &[0.0; 5], &[80.0; 5]).effect,
        Effect::WithinSpread
    );
}

#[test]
fn the_file_has_exactly_what_the_confirming_run_had_and_shows_its_figures() {
    let (profile, runs) = experiment(|changes, _| {
        let small = 100.0 + 10.0 * has(changes, 32 << 10) + 30.0 * has(changes, 512 << 10);
        [500.0 + 50.0 * has(changes, 50), small]
    });
    let recommended = &profile.outcome.recommended;
    let confirming = &runs[runs.len() - 2 * ROUNDS..];
    assert_eq!(
        confirming.iter().filter(|it| *it == recommended).count(),
        ROUNDS
    );
    let file = profile.file();
    let config = load(&file);
    assert_eq!(
        (config.poll.as_micros(), config.direct_bytes),
        (50, 512 << 10)
    );
    assert_eq!(
        file.lines().filter(|it| it.starts_with("ringmain")).count(),
        2
    );
    let (_, confirmed) = file.split_once("CONFIRMING RUN").unwrap();
    for part in [
        "500 MB/s  550 MB/s",
        "100 MB/s  130 MB/s",
        "ringmain.poll.us=50 instead of 0",
    ] {
        assert!(
            confirmed
                .split_whitespace()
                .collect::<String>()
                .contains(&part.replace(' ', "")),
            "{part} in {file}"
        );
    }
}

#[test]
fn noise_drift_trade_offs_and_luck_keep_the_defaults() {
    type Rates = fn(&[Candidate], usize) -> [f64; 2];
    let rows: [(Rates, &str); 4] = [
        (
            |_, run| [500.0 + (run % 4) as f64 * 20.0, 100.0],
            "the differences are within the spread",
        ),
        (
            |_, run| [500.0 + run as f64 * 20.0, 100.0],
            "the differences are within the spread",
        ),
        (
            |changes, _| {
                [
                    500.0 + 100.0 * has(changes, 50),
                    100.0 - 10.0 * has(changes, 50),
                ]
            },
            "what improved one figure made another worse",
        ),
        (
            |changes, run| {
                [
                    500.0
                        + if run < 4 * ROUNDS {
                            100.0 * has(changes, 50)
                        } else {
                            0.0
                        },
                    100.0,
                ]
            },
            "the confirming run did not repeat the gains",
        ),
    ];
    for (rates, reason) in rows {
        let file = experiment(rates).0.file();
        assert!(
            file.contains(&format!("ringmain.poll.us stays 0: {reason}.")),
            "{reason}: {file}"
        );
        assert!(file.lines().all(|it| it.starts_with('#')), "{file}");
        assert_eq!(load(&file).poll.as_micros(), 0);
    }
}

#[test]
fn a_changed_setting_is_compared_with_its_default() {
    let candidates = Goal::Latency.candidates(&load("ringmain.poll.us = 50"));
    let polls = candidates
        .iter()
        .filter(|it| it.current == 50)
        .map(|it| it.value);
    assert_eq!(polls.collect::<Vec<_>>(), [0, 200, 1000]);
}

#[test]
fn busy_cores_and_disturbed_runs_get_a_warning() {
    let before = "cpu  0 0 0 0 0 0 0 0\ncpu0 10 0 0 10 0 0 0 0\ncpu1 10 0 0 10 0 0 0 0";
    let after = "cpu  42 0 0 58 0 0 0 0\ncpu0 12 0 0 38 20 0 0 0\ncpu1 40 0 10 20 0 0 0 0";
    assert_eq!(between(before, after, &[0]), None);
    let warning = between(before, after, &[0, 1]).unwrap();
    assert!(
        warning.contains("busy: other programs use 80 % of core 1"),
        "{warning}"
    );

    let warning = |foreign: f64, steal: f64| {
        let mut seen = Disturbance::default();
        seen.add(&json!({"foreign_cpu_share": foreign, "steal_share": steal}));
        seen.warning()
    };
    assert_eq!(warning(0.03, 0.0), None);
    assert!(
        warning(0.4, 0.0)
            .unwrap()
            .contains("other programs took 40 %")
    );
    assert!(
        warning(0.0, 0.05)
            .unwrap()
            .contains("virtual machines took 5 %")
    );
}
