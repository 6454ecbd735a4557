//! `--report`: one HTML file in the console's style, with no scripts or external resources.
//!
//! Reading order: this file (the document and its common parts), [`html`] (escaping), [`chart`], then the pages:
//! [`all`] and [`single`] (the other benchmarks). The pages of `compare` and `scale` are in those modules.
//!
//! Deliberately absent: a template or chart library. Template libraries add a procedural macro to every build, and
//! chart libraries draw at a fixed size in fixed colours.

mod all;
pub mod chart;
pub mod html;
mod single;

use super::results::{Bound, Host, RUN_KEY, Run, Verdict};
pub(crate) use all::capitalized;
use html::{Html, html, prose};
use ringmain_base::text::grouped;
use ringmain_base::units::show_bytes;
use ringmain_loadgen::report::Report;
pub(crate) use single::{doubts, load_by_core};

#[derive(Debug)]
pub struct Page {
    /// The subcommand of `ringmain bench`.
    pub command: String,
    pub(crate) title: String,
    pub(crate) subtitle: String,
    pub(crate) sections: Vec<Html>,
    /// How to read the figures.
    pub(crate) method: &'static str,
}

impl Page {
    pub fn of(report: &Report) -> Self {
        let run = report.json().get(RUN_KEY).cloned();
        match run.map(serde_json::from_value::<Run>) {
            Some(Ok(run)) => all::page(&run, report),
            _ => single::page(report),
        }
    }

    pub(crate) fn document(&self) -> String {
        use ringmain_http::{LOGO, THEME};
        const STYLE: &str = include_str!("style.css");
        let title = html!("<title>{} · Ringmain</title>", self.title);
        let main = html!(
            "<b>Ringmain</b><code>ringmain bench {}</code></nav><main><header><h1>{}</h1><p>{}</p></header>{}\
             <footer>{} MB are 1,000,000 bytes. Written by Ringmain {}.</footer></main>",
            self.command,
            self.title,
            self.subtitle,
            self.sections.iter().cloned().collect::<Html>(),
            self.method,
            env!("CARGO_PKG_VERSION")
        );
        format!(
            "<!doctype html>\n<html lang='en'><head><meta charset='utf-8'>\n\
             <meta http-equiv='Content-Security-Policy' content=\"default-src 'none'; style-src 'unsafe-inline'; img-src data:\">\n\
             <meta name='viewport' content='width=device-width, initial-scale=1'><link rel='icon' href='data:,'>\n\
             {title}\n<style>\n{THEME}{STYLE}</style></head>\n<body><nav>{LOGO}{main}</body></html>\n"
        )
    }
}

/// `aside` appears to the right of the title.
pub(crate) fn card(title: &str, aside: Html, body: Html) -> Html {
    html!(
        "<section class='card'><header><h2>{}</h2>{}</header>{}</section>\n",
        title,
        aside,
        body
    )
}

/// Titled parts of a card, side by side if they fit. Empty parts are omitted.
pub(crate) fn panels<T: AsRef<str>>(panels: impl IntoIterator<Item = (T, Html)>) -> Html {
    let filled = panels.into_iter().filter(|(_, body)| !body.is_empty());
    let panels =
        filled.map(|(title, body)| html!("<div><h3>{}</h3>{}</div>", title.as_ref(), body));
    html!("<div class='panels'>{}</div>", panels.collect::<Html>())
}

/// A headline figure.
pub(crate) fn stat(label: &str, value: &str, unit: &str, note: impl html::Part) -> Html {
    html!(
        "<div><dt>{}</dt><dd class='value'>{} <small>{}</small></dd><dd class='note'>{}</dd></div>",
        label,
        value,
        unit,
        note
    )
}

pub(crate) fn stats(stats: impl IntoIterator<Item = Html>) -> Html {
    let stats: Html = stats.into_iter().collect();
    match stats.is_empty() {
        true => stats,
        false => html!("<dl class='stats'>{}</dl>\n", stats),
    }
}

pub(crate) fn badge(tone: &str, text: &str) -> Html {
    html!("<span class='badge {}'>{}</span>", tone, text)
}

pub(crate) fn warnings(warnings: &[String]) -> Html {
    let items: Html = warnings
        .iter()
        .map(|it| html!("<li>{}</li>", prose(it)))
        .collect();
    match items.is_empty() {
        true => items,
        false => html!(
            "<ul class='warnings' aria-label='Warnings'>{}</ul>\n",
            items
        ),
    }
}

/// Names and values; an empty value is unknown and left out.
pub(crate) fn facts(title: &str, facts: &[(String, String)]) -> Html {
    let known = facts.iter().filter(|(_, value)| !value.is_empty());
    let facts = known.map(|(name, value)| html!("<div><dt>{}</dt><dd>{}</dd></div>", name, value));
    card(
        title,
        Html::default(),
        html!("<dl class='facts'>{}</dl>", facts.collect::<Html>()),
    )
}

/// A table of figures, whose first column labels the rows.
pub fn table(titles: &[&str], rows: impl IntoIterator<Item = Vec<String>>) -> Html {
    let head: Html = titles.iter().map(|it| html!("<th>{}</th>", it)).collect();
    let rows = rows.into_iter().map(|row| {
        let cells: Html = row.iter().map(|it| html!("<td>{}</td>", it)).collect();
        html!("<tr>{}</tr>", cells)
    });
    html!(
        "<div class='scroll' tabindex='0'><table><thead><tr>{}</tr></thead><tbody>{}</tbody></table></div>",
        head,
        rows.collect::<Html>()
    )
}

pub(crate) fn host_facts(host: &Host) -> Vec<(String, String)> {
    let cpu = format!("{} × {}", host.cores, host.cpu_model);
    let facts = [
        ("Host", host.name.clone()),
        ("CPU", cpu.trim_end_matches([' ', '×']).to_owned()),
        ("Memory", show_bytes(host.memory_bytes)),
        ("Kernel", host.kernel.clone()),
    ];
    facts.map(|(name, value)| (name.to_owned(), value)).into()
}

/// A limit of the broker's hardware is a valid result; any other bound is a flaw of the setup.
pub(crate) fn bound_tone(bound: Bound) -> &'static str {
    match bound {
        Bound::Disk | Bound::Link | Bound::Core => "accent",
        Bound::Unknown => "neutral",
        _ => "warning",
    }
}

pub(crate) fn verdict_badge(verdict: &Verdict) -> Html {
    match verdict.label.is_empty() {
        true => Html::default(),
        false => badge(
            bound_tone(verdict.bound),
            &format!("Bottleneck: {}", verdict.label),
        ),
    }
}

pub(crate) fn next_step(verdict: &Verdict) -> Option<Html> {
    let text = &verdict.next_step;
    (!text.is_empty()).then(|| html!("<p><b>Next step:</b> {}</p>", prose(text)))
}

/// About three significant digits: `0.412`, `41.2`, `4,120`.
pub fn number(value: f64) -> String {
    match value.abs() {
        0.0 => "0".to_owned(),
        size if !size.is_finite() => "-".to_owned(),
        size if size >= 1e15 => format!("{value:.2e}"),
        size if size >= 99.95 => {
            let sign = if value < 0.0 { "-" } else { "" };
            format!("{sign}{}", grouped(size.round() as u64))
        }
        size if size >= 9.995 => format!("{value:.1}"),
        size if size >= 0.9995 => format!("{value:.2}"),
        size if size >= 0.000_999 => format!("{value:.3}"),
        _ => format!("{value:.1e}"),
    }
}

/// Empty for 0, which means unknown.
pub fn time(unix_ms: i64) -> String {
    let time = jiff::Timestamp::from_millisecond(unix_ms)
        .ok()
        .filter(|_| unix_ms > 0);
    time.map_or_else(String::new, |it| it.strftime("%F %R UTC").to_string())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_page_of_a_whole_run_has_every_part_and_its_text_stays_text() {
        let text = "<q>\u{1b}";
        let cores: Vec<_> = (0..64)
            .map(|core| json!({"core": core, "busy": 0.5}))
            .collect();
        let step = json!({"megabytes_per_second": 712.0, "latency_ms": {"p99": 4.0}, "nodes": [{"cores": cores}]});
        let run = json!({
            "broker": text, "bootstrap": text, "warnings": [text],
            "generator": {"host": {"name": text, "cpu_model": text, "kernel": text}},
            "nodes": [{"address": text}],
            "disks": [{"path": text, "device": text, "write_megabytes_per_second": 855.0}],
            "link": {"is_loopback": true, "megabytes_per_second": 4321.0},
            "loads": [{"title": text}, {
                "title": text, "steps": [step, step], "best": step, "warnings": [text],
                "shares": [{"label": text, "unit": text, "share": 0.83}],
                "verdict": {"label": text, "text": text, "next_step": text},
            }],
        });
        let mut report = Report::new("all", text.to_owned());
        report.set(RUN_KEY, run);
        let page = Page::of(&report).document();
        for part in [
            "855 MB/s writes",
            "loopback",
            "83 %",
            "Latency (ms)",
            "63: 50.0",
            r"&lt;q&gt;\u{1b}",
        ] {
            assert!(page.contains(part), "{part}");
        }
        for part in [
            "<q>", "\u{1b}", "4,321", "NaN", "<script", "src=", "url(", "@import",
        ] {
            assert!(!page.contains(part), "{part}");
        }
    }

    #[test]
    fn numbers_have_about_three_digits() {
        let values = [0.0, 0.0412, 0.9999, 4.126, 41.26, 99.99, 4126.4, f64::NAN];
        let expected = ["0", "0.041", "1.00", "4.13", "41.3", "100", "4,126", "-"];
        assert_eq!(values.map(number), expected);
    }
}
