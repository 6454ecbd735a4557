//! The page of `bench compare`.

use super::comparison::{ComparedLoad, Comparison, Figure, Outcome};
use crate::bench::page::chart::{self, Bar, Series, legend};
use crate::bench::page::html::{Html, html};
use crate::bench::page::{Page, badge, capitalized, card, number, stat, stats, warnings};
use ringmain_base::text::counted;

const TONES: [&str; 2] = ["violet", "accent"];

pub(crate) fn page(comparison: &Comparison) -> Page {
    let [a, b] = &comparison.names;
    let outcomes = [
        Outcome::ABetter,
        Outcome::BBetter,
        Outcome::WithinSpread,
        Outcome::SpreadUnknown,
    ];
    let total: usize = outcomes.iter().map(|it| comparison.count(*it)).sum();
    let shown = outcomes
        .into_iter()
        .filter(|it| *it != Outcome::SpreadUnknown || comparison.count(*it) > 0);
    let counts = shown.map(|outcome| {
        let (label, count) = (outcome_text(comparison, outcome), comparison.count(outcome));
        stat(
            &label,
            &count.to_string(),
            &format!("of {}", counted(total as u64, "figure")),
            "",
        )
    });
    let mut sections = vec![stats(counts), warnings(&comparison.warnings)];
    sections.extend(
        comparison
            .loads
            .iter()
            .map(|load| load_card(comparison, load)),
    );
    sections.push(conditions(comparison));
    let [runs_a, runs_b] = comparison.runs.map(|runs| counted(runs as u64, "run"));
    Page {
        command: "compare".to_owned(),
        title: format!("{a} and {b}"),
        subtitle: format!("A is {a} ({runs_a}). B is {b} ({runs_b})."),
        sections,
        method: "A bar is the median of n samples, and its whisker spans the lowest to the highest. A side is called \
                 better only if both have several samples and their ranges do not overlap.",
    }
}

fn outcome_text(comparison: &Comparison, outcome: Outcome) -> String {
    match outcome {
        Outcome::ABetter => format!("{} is better", comparison.names[0]),
        Outcome::BBetter => format!("{} is better", comparison.names[1]),
        other => capitalized(other.text()),
    }
}

fn load_card(comparison: &Comparison, load: &ComparedLoad) -> Html {
    let names = &comparison.names;
    let figures: Html = load
        .figures
        .iter()
        .map(|it| figure(comparison, it))
        .collect();
    let series = [0, 1].map(|side| Series {
        name: names[side].clone(),
        tone: TONES[side],
        points: load.curves[side].clone(),
    });
    let curves = series.iter().all(|it| !it.points.is_empty()).then(|| {
        let chart = chart::lines("Throughput (MB/s)", "Latency p99 (ms)", &series);
        html!(
            "<div class='curves'><h3>Throughput against latency</h3>{}</div>",
            chart
        )
    });
    let known = names
        .iter()
        .zip(&load.bottlenecks)
        .filter(|(_, it)| !it.is_empty());
    let bottlenecks: Html = known
        .map(|(name, it)| html!("<p class='muted'>Bottleneck of {}: <b>{}</b></p>", name, it))
        .collect();
    let bottlenecks =
        (!bottlenecks.is_empty()).then(|| html!("<div class='text inline'>{}</div>", bottlenecks));
    let body = html!(
        "{}<div class='panels'><div class='figures'>{}</div>{}</div>",
        bottlenecks,
        figures,
        curves
    );
    card(
        &capitalized(&load.title),
        legend(&[(TONES[0], &names[0]), (TONES[1], &names[1])]),
        body,
    )
}

fn figure(comparison: &Comparison, figure: &Figure) -> Html {
    let top = figure.sides[0].max.max(figure.sides[1].max);
    let bars = [0, 1].map(|side| {
        let spread = figure.sides[side];
        let bar = Bar {
            label: comparison.names[side].clone(),
            value: format!("{} {}", number(spread.median), figure.unit),
            note: spread.range_text(),
            share: spread.median / top,
            range: (spread.samples > 1).then_some((spread.min / top, spread.max / top)),
            tone: TONES[side],
        };
        bar.html()
    });
    let tone = match figure.result {
        Outcome::ABetter => TONES[0],
        Outcome::BBetter => TONES[1],
        Outcome::WithinSpread | Outcome::SpreadUnknown => "neutral",
    };
    html!(
        "<div><header><h3>{}</h3>{}</header><small>{} is better · B/A {}</small>{}{}</div>",
        capitalized(figure.name),
        badge(tone, &outcome_text(comparison, figure.result)),
        if figure.higher_is_better {
            "Higher"
        } else {
            "Lower"
        },
        figure.ratio_text(),
        bars[0],
        bars[1]
    )
}

fn conditions(comparison: &Comparison) -> Html {
    let rows = comparison.conditions.iter().map(|condition| {
        let [a, b] = condition
            .values
            .each_ref()
            .map(|it| it.as_deref().unwrap_or("not recorded"));
        let (class, mark) = match condition.differs {
            true => ("differs", Some(badge("warning", "differs"))),
            false => ("same", None),
        };
        html!(
            "<tr class='{}'><td>{} {}</td><td>{}</td><td>{}</td></tr>",
            class,
            capitalized(&condition.name),
            mark,
            a,
            b
        )
    });
    let table = html!(
        "<table class='prose sides'><thead><tr><th>Condition</th><th>{}</th><th>{}</th></tr></thead><tbody>{}</tbody></table>",
        comparison.names[0],
        comparison.names[1],
        rows.collect::<Html>()
    );
    card("Hardware and parameters", Html::default(), table)
}
