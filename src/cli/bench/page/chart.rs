//! Charts. Positions are percentages and text has a fixed size, so a chart fits any width without a script.

use super::html::{Html, html};
use super::number;

/// The classes that colour the series of a chart, in order.
pub(crate) const TONES: [&str; 6] = ["accent", "violet", "warning", "neutral", "critical", "good"];

#[derive(Debug, Clone)]
pub struct Series {
    pub name: String,
    pub(crate) tone: &'static str,
    pub(crate) points: Vec<(f64, f64)>,
}

/// Lines through points. The titles include the units.
pub fn lines(x_title: &str, y_title: &str, series: &[Series]) -> Html {
    let points = || series.iter().flat_map(|it| &it.points);
    let x = Axis::linear(points().map(|point| point.0));
    let y = Axis::fitting(&points().map(|point| point.1).collect::<Vec<_>>());
    plot(x_title, y_title, &x, &y, series)
}

/// Lines over named positions: a point's x is an index into `names`.
pub(crate) fn lines_over(names: &[&str], x_title: &str, y_title: &str, series: &[Series]) -> Html {
    let points = series.iter().flat_map(|it| &it.points);
    let y = Axis::fitting(&points.map(|point| point.1).collect::<Vec<_>>());
    plot(x_title, y_title, &Axis::named(names), &y, series)
}

fn plot(x_title: &str, y_title: &str, x: &Axis, y: &Axis, series: &[Series]) -> Html {
    let line = |series: &Series| {
        let place = |point: &(f64, f64)| (x.percent(point.0), 100.0 - y.percent(point.1));
        let segments = series.points.windows(2).map(|pair| {
            let (from, to) = (place(&pair[0]), place(&pair[1]));
            html!(
                "<line x1='{}%' y1='{}%' x2='{}%' y2='{}%'/>",
                from.0,
                from.1,
                to.0,
                to.1
            )
        });
        let dots = series.points.iter().map(|point| {
            let (at, value) = (place(point), number(point.1));
            html!(
                "<circle cx='{}%' cy='{}%' r='3'><title>{}: {}</title></circle>",
                at.0,
                at.1,
                series.name,
                value
            )
        });
        html!(
            "<g class='series {}'>{}</g>",
            series.tone,
            segments.chain(dots).collect::<Html>()
        )
    };
    let keys: Vec<_> = series
        .iter()
        .map(|it| (it.tone, it.name.as_str()))
        .collect();
    frame(
        (x_title, x),
        (y_title, y),
        &keys,
        series.iter().map(line).collect(),
    )
}

#[derive(Debug, Clone, Default)]
pub struct Column {
    pub label: String,
    pub value: f64,
    /// The lowest and highest sample.
    pub range: Option<(f64, f64)>,
    /// Drawn as an outline.
    pub target: Option<f64>,
    pub tone: &'static str,
}

/// Columns from zero, on an axis that reaches at least `y_min_top`.
pub(crate) fn columns(
    (x_title, y_title): (&str, &str),
    y_min_top: f64,
    keys: &[(&'static str, &str)],
    columns: &[Column],
) -> Html {
    /// With more columns, their value labels do not fit.
    const VALUES_MAX: usize = 8;
    let labels: Vec<&str> = columns.iter().map(|it| it.label.as_str()).collect();
    let top = |it: &Column| it.range.map_or(it.value, |range| range.1.max(it.value));
    let tops = columns
        .iter()
        .map(|it| top(it).max(it.target.unwrap_or(0.0)));
    let (x, y) = (Axis::named(&labels), Axis::linear(tops.chain([y_min_top])));
    let width = (70.0 / columns.len().max(1) as f64).min(18.0);
    let marks = columns.iter().enumerate().map(|(index, column)| {
        let middle = x.percent(index as f64);
        let depth = |value| 100.0 - y.percent(value);
        let rect = |class: &str, value| {
            html!(
                "<rect class='{}' x='{}%' y='{}%' width='{}%' height='{}%'><title>{}: {}</title></rect>",
                class, middle - width / 2.0, depth(value), width, y.percent(value), column.label, number(value)
            )
        };
        let range = column.range.map(|(low, high)| {
            html!("<line class='range' x1='{0}%' x2='{0}%' y1='{1}%' y2='{2}%'/>", middle, depth(low), depth(high))
        });
        let value = (columns.len() <= VALUES_MAX).then(|| {
            html!("<text class='figure' x='{}%' y='{}%' dy='-5'>{}</text>", middle, depth(top(column)), short(column.value))
        });
        let target = column.target.map(|it| rect("target", it));
        html!("{}{}{}{}", target, rect(column.tone, column.value), range, value)
    });
    frame((x_title, &x), (y_title, &y), keys, marks.collect())
}

fn frame(
    (x_title, x): (&str, &Axis),
    (y_title, y): (&str, &Axis),
    keys: &[(&'static str, &str)],
    marks: Html,
) -> Html {
    let rows = y.ticks.iter().map(|(value, label)| {
        html!(
            "<line class='grid' x2='100%' y1='{0}%' y2='{0}%'/><text class='y' x='-7' y='{0}%' dy='4'>{1}</text>",
            100.0 - y.percent(*value), label
        )
    });
    let labels = x.ticks.iter().map(|(value, label)| {
        html!(
            "<text x='{}%' y='100%' dy='17'>{}</text>",
            x.percent(*value),
            label
        )
    });
    let y_title = match y.is_log {
        true => format!("{y_title}, log scale"),
        false => y_title.to_owned(),
    };
    html!(
        "<figure><figcaption><span>{0}</span>{1}</figcaption><div class='plot'>\
         <svg role='img' aria-label='{0} by {2}'>{3}{4}</svg></div><p class='x'>{2}</p></figure>",
        y_title,
        legend(keys),
        x_title,
        rows.chain(labels).collect::<Html>(),
        marks
    )
}

pub(crate) fn legend(keys: &[(&'static str, &str)]) -> Html {
    let keys = keys
        .iter()
        .map(|(tone, name)| html!("<span><i class='{}'></i>{}</span>", tone, name));
    html!("<span class='legend'>{}</span>", keys.collect::<Html>())
}

/// A horizontal bar under its label and value.
#[derive(Debug, Clone, Default)]
pub struct Bar {
    pub label: String,
    pub value: String,
    pub note: String,
    /// A fraction of the full width, as is `range`.
    pub share: f64,
    pub range: Option<(f64, f64)>,
    pub tone: &'static str,
}

impl Bar {
    pub(crate) fn html(&self) -> Html {
        let range = self.range.map(|(low, high)| {
            let (low, high) = (percent(low), percent(high));
            html!("<u style='left:{}%;width:{}%'></u>", low, high - low)
        });
        let note = (!self.note.is_empty()).then(|| html!("<small>{}</small>", self.note));
        html!(
            "<div class='bar {}'><p><span>{}</span>{}<b>{}</b></p><div><i style='width:{}%'></i>{}</div></div>",
            self.tone,
            self.label,
            note,
            self.value,
            percent(self.share),
            range
        )
    }
}

fn percent(share: f64) -> f64 {
    match share.is_nan() {
        true => 0.0,
        false => 100.0 * share.clamp(0.0, 1.0),
    }
}

#[derive(Debug)]
struct Axis {
    /// Exponents of ten on a log scale.
    ends: (f64, f64),
    is_log: bool,
    ticks: Vec<(f64, String)>,
}

impl Axis {
    /// Bounds an axis, whatever values an input file contains.
    const VALUES: (f64, f64) = (1e-6, 1e15);

    /// Logarithmic where a linear scale would flatten the small values.
    fn fitting(values: &[f64]) -> Self {
        let positive = values.iter().filter(|it| **it > 0.0);
        let bounded = positive.map(|it| it.clamp(Self::VALUES.0, Self::VALUES.1));
        let low = bounded.clone().fold(f64::INFINITY, f64::min);
        let high = bounded.fold(0.0, f64::max);
        if high / low < 30.0 {
            return Self::linear(values.iter().copied());
        }
        let (first, last) = (low.log10().floor() as i32, high.log10().ceil() as i32);
        let exponents = (first..=last).step_by(((last - first) as usize).div_ceil(5).max(1));
        let tick = |exponent| (10_f64.powi(exponent), short(10_f64.powi(exponent)));
        Self {
            ends: (first.into(), last.into()),
            is_log: true,
            ticks: exponents.map(tick).collect(),
        }
    }

    /// From zero, in at most five round steps.
    fn linear(values: impl Iterator<Item = f64>) -> Self {
        let high = values.fold(0.0, f64::max);
        let high = if high < Self::VALUES.0 {
            1.0
        } else {
            high.min(Self::VALUES.1)
        };
        let power = 10_f64.powf((high / 5.0).log10().floor());
        let steps = [1.0, 2.0, 5.0].map(|it| it * power);
        let step = steps
            .into_iter()
            .find(|step| high / step <= 5.0)
            .unwrap_or(10.0 * power);
        let count = (high / step).ceil() as u32;
        let tick = |index| (step * f64::from(index), short(step * f64::from(index)));
        Self {
            ends: (0.0, step * f64::from(count)),
            is_log: false,
            ticks: (0..=count).map(tick).collect(),
        }
    }

    fn named(names: &[&str]) -> Self {
        const LABELS_MAX: usize = 10;
        let every = names.len().div_ceil(LABELS_MAX).next_power_of_two();
        let labelled = names.iter().enumerate().step_by(every);
        Self {
            ends: (-0.5, names.len() as f64 - 0.5),
            is_log: false,
            ticks: labelled
                .map(|(index, name)| (index as f64, (*name).to_owned()))
                .collect(),
        }
    }

    fn percent(&self, value: f64) -> f64 {
        let value = if self.is_log { value.log10() } else { value };
        percent((value - self.ends.0) / (self.ends.1 - self.ends.0))
    }
}

/// At most three digits: `0.25`, `120`, `1.5k`, `38M`.
fn short(value: f64) -> String {
    let units = [(1e9, "G"), (1e6, "M"), (1e3, "k")];
    let unit = units.into_iter().find(|(factor, _)| value >= *factor);
    let (factor, suffix) = unit.unwrap_or((1.0, ""));
    let digits = number(value / factor);
    match digits.contains('.') {
        true => {
            digits
                .trim_end_matches('0')
                .trim_end_matches('.')
                .to_owned()
                + suffix
        }
        false => digits + suffix,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_axis_has_round_ticks_around_its_values() {
        let table: [(&[f64], &str); 6] = [
            (&[40.0, 855.0], "0 200 400 600 800 1k"),
            (&[0.31], "0 0.1 0.2 0.3 0.4"),
            (&[2.1e6], "0 500k 1M 1.5M 2M 2.5M"),
            (&[0.3, 0.0, 120.0], "0.1 1 10 100 1k"),
            (&[], "0 0.2 0.4 0.6 0.8 1"),
            (&[-3.0, f64::NAN], "0 0.2 0.4 0.6 0.8 1"),
        ];
        for (values, expected) in table {
            let ticks = Axis::fitting(values).ticks;
            let labels: Vec<_> = ticks.iter().map(|tick| tick.1.as_str()).collect();
            assert_eq!(labels.join(" "), expected, "{values:?}");
        }
    }

    #[test]
    fn any_value_lands_inside_the_chart() {
        let values = [0.0, -1.0, 1e-300, 1e300, f64::INFINITY, f64::NAN];
        for axis in [Axis::fitting(&values), Axis::linear(values.into_iter())] {
            assert!(axis.ticks.len() <= 6, "{axis:?}");
            for value in values {
                assert!((0.0..=100.0).contains(&axis.percent(value)), "{value}");
            }
        }
    }
}
