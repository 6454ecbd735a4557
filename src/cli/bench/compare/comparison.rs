//! The comparison of two sides: the JSON form of `bench compare`, from which its table and page are built.

use serde::Serialize;

use super::side::{Class, Fact, Load, Metric, Side};
use crate::bench::page::number;
use ringmain_base::compact::SortCompact;

/// Measured limits that differ by more than this factor indicate different hardware.
const LIMIT_RATIO_MAX: f64 = 1.25;

/// A result whose probability of arising by chance exceeds this gets a warning.
const CHANCE_MAX: f64 = 0.05;

/// Every pair is ordered A, B.
#[derive(Debug, Serialize)]
pub struct Comparison {
    kind: &'static str,
    pub names: [String; 2],
    pub(crate) runs: [usize; 2],
    pub(crate) conditions: Vec<Condition>,
    pub(crate) loads: Vec<ComparedLoad>,
    pub(crate) warnings: Vec<String>,
}

#[derive(Debug, Serialize)]
pub struct Condition {
    pub name: String,
    /// None where a file does not record it.
    pub values: [Option<String>; 2],
    /// Whether the sides differ in hardware or in a parameter.
    pub differs: bool,
}

#[derive(Debug, Serialize)]
pub struct ComparedLoad {
    pub name: String,
    pub title: String,
    pub figures: Vec<Figure>,
    pub bottlenecks: [String; 2],
    #[serde(skip)]
    pub curves: [Vec<(f64, f64)>; 2],
}

#[derive(Debug, Serialize)]
pub struct Figure {
    pub name: &'static str,
    pub(crate) unit: &'static str,
    pub(crate) higher_is_better: bool,
    pub sides: [Spread; 2],
    /// B's median divided by A's; `None` if A's is 0.
    pub(crate) ratio: Option<f64>,
    pub result: Outcome,
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
pub struct Spread {
    pub(crate) median: f64,
    pub min: f64,
    pub max: f64,
    pub samples: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    ABetter,
    BBetter,
    /// The ranges overlap.
    WithinSpread,
    /// A side has one sample, so the difference may be noise.
    SpreadUnknown,
}

impl Outcome {
    pub fn text(self) -> &'static str {
        match self {
            Self::ABetter => "A is better",
            Self::BBetter => "B is better",
            Self::WithinSpread => "within the spread",
            Self::SpreadUnknown => "spread unknown",
        }
    }
}

impl Comparison {
    /// None if the sides have no figure in common.
    pub fn new(names: [String; 2], [a, b]: [&Side; 2]) -> Option<Self> {
        let pairs = a.loads.iter().filter_map(|ours| {
            let theirs = b.loads.iter().find(|it| it.key == ours.key)?;
            (!ours.is_repeat || !theirs.is_repeat).then(|| ComparedLoad::new(ours, theirs))
        });
        let loads: Vec<_> = pairs.filter(|load| !load.figures.is_empty()).collect();
        if loads.is_empty() {
            return None;
        }
        let mut comparison = Self {
            kind: "compare",
            names,
            runs: [a.runs, b.runs],
            conditions: Vec::new(),
            loads,
            warnings: Vec::new(),
        };
        comparison.add_conditions(a, b);
        comparison.add_warnings(a, b);
        Some(comparison)
    }

    pub fn count(&self, outcome: Outcome) -> usize {
        let figures = self.loads.iter().flat_map(|load| &load.figures);
        figures.filter(|figure| figure.result == outcome).count()
    }

    fn add_conditions(&mut self, a: &Side, b: &Side) {
        let only_b = b.facts.iter().filter(|fact| find(a, fact).is_none());
        let (mut hardware, mut parameters) = (Vec::new(), Vec::new());
        for fact in a.facts.iter().chain(only_b) {
            let name = match self.loads.iter().find(|load| load.name == fact.load) {
                Some(load) if self.loads.len() > 1 => format!("{}: {}", load.title, fact.name),
                None if !fact.load.is_empty() => continue,
                _ => fact.name.clone(),
            };
            let pair = [find(a, fact), find(b, fact)];
            let values = pair.map(|it| it.map(|fact| fact.values.join(" / ")));
            let differs = fact.class != Class::Identity && differ(pair);
            if differs {
                let [a, b] = values
                    .each_ref()
                    .map(|it| it.as_deref().unwrap_or("not recorded"));
                let list = if fact.class == Class::Hardware {
                    &mut hardware
                } else {
                    &mut parameters
                };
                list.push(format!("{name} (A {a}, B {b})"));
            }
            self.conditions.push(Condition {
                name,
                values,
                differs,
            });
        }
        for (what, list) in [("hardware", hardware), ("parameters", parameters)] {
            if !list.is_empty() {
                self.warnings
                    .push(format!("The runs differ in {what}: {}.", list.join("; ")));
            }
        }
    }

    fn add_warnings(&mut self, a: &Side, b: &Side) {
        for (letter, side, other) in [("A", a, b), ("B", b, a)] {
            let is_compared = |load: &Load| self.loads.iter().any(|it| it.name == load.key);
            let alone = side
                .loads
                .iter()
                .filter(|load| !load.is_repeat && !is_compared(load));
            let alone: Vec<&str> = alone.map(|load| load.title.as_str()).collect();
            if !alone.is_empty() {
                self.warnings.push(format!(
                    "Only in {letter}, and not compared: {}.",
                    alone.join("; ")
                ));
            }
            if !side.facts.iter().any(|fact| fact.name == "CPU model") {
                self.warnings.push(format!(
                    "{letter} does not record its hardware; check that it was the same."
                ));
            }
            for warning in &side.warnings {
                match (letter, other.warnings.contains(warning)) {
                    (_, false) => self.warnings.push(format!("{letter}: {warning}")),
                    ("A", true) => self.warnings.push(format!("A and B: {warning}")),
                    _ => {}
                }
            }
        }
        let figures = self.loads.iter().flat_map(|load| &load.figures);
        let decided = figures.filter(|it| matches!(it.result, Outcome::ABetter | Outcome::BBetter));
        let chance = decided
            .map(Figure::chance_of_separation)
            .fold(0.0, f64::max);
        if chance > CHANCE_MAX {
            self.warnings.push(format!(
        "With so few samples, chance alone separates the ranges of about 1 figure in {:.0}. To be sure of a small \
         difference, append more runs to each file with `--json >> FILE`.",
        1.0 / chance
    ));
        }
        if self.count(Outcome::SpreadUnknown) > 0 {
            self.warnings.push(
                "Figures with one sample have no spread, so their differences may be noise. Append more runs to each \
                 file with `--json >> FILE`."
                    .to_owned(),
            );
        }
    }
}

fn find<'a>(side: &'a Side, fact: &Fact) -> Option<&'a Fact> {
    side.facts
        .iter()
        .find(|it| it.load == fact.load && it.name == fact.name)
}

/// Whether the fact differs between the sides, or between the runs of one side.
fn differ(pair: [Option<&Fact>; 2]) -> bool {
    let between = match pair {
        [Some(a), Some(b)] => match a.measured.zip(b.measured) {
            Some((a, b)) => a.max(b) > LIMIT_RATIO_MAX * a.min(b),
            None => a.values != b.values,
        },
        _ => false,
    };
    between || pair.iter().flatten().any(|fact| fact.values.len() > 1)
}

impl ComparedLoad {
    fn new(a: &Load, b: &Load) -> Self {
        let figures = a.samples.iter().filter_map(|(metric, ours)| {
            let (_, theirs) = b.samples.iter().find(|it| it.0 == *metric)?;
            Some(Figure::new(
                *metric,
                [Spread::of(ours)?, Spread::of(theirs)?],
            ))
        });
        Self {
            name: a.key.clone(),
            title: a.title.clone(),
            figures: figures.collect(),
            bottlenecks: [a.bottleneck.clone(), b.bottleneck.clone()],
            curves: [a.curve.clone(), b.curve.clone()],
        }
    }
}

impl Figure {
    fn new(metric: Metric, [a, b]: [Spread; 2]) -> Self {
        let result = if a.min <= b.max && b.min <= a.max {
            Outcome::WithinSpread
        } else if a.samples == 1 || b.samples == 1 {
            Outcome::SpreadUnknown
        } else if (b.median > a.median) == metric.is_more_better {
            Outcome::BBetter
        } else {
            Outcome::ABetter
        };
        Self {
            name: metric.name,
            unit: metric.unit,
            higher_is_better: metric.is_more_better,
            sides: [a, b],
            ratio: Some(b.median / a.median).filter(|it| it.is_finite()),
            result,
        }
    }

    /// Returns the probability that the two sides' ranges do not overlap although both measure the same system: 2 / C(n
    /// + m, n).
    fn chance_of_separation(&self) -> f64 {
        let [n, m] = self.sides.map(|it| it.samples);
        (1..=n).fold(2.0, |chance, k| chance * k as f64 / (m + k) as f64)
    }

    pub(crate) fn ratio_text(&self) -> String {
        self.ratio.map_or_else(|| "-".to_owned(), number)
    }
}

impl Spread {
    pub fn of(samples: &[f64]) -> Option<Self> {
        let mut sorted = samples.to_vec();
        sorted.sort_compact_by(f64::total_cmp);
        let (min, max, count) = (*sorted.first()?, *sorted.last()?, sorted.len());
        Some(Self {
            median: (sorted[(count - 1) / 2] + sorted[count / 2]) / 2.0,
            min,
            max,
            samples: count,
        })
    }

    pub(crate) fn range_text(&self) -> String {
        match self.samples {
            1 => "n=1".to_owned(),
            count => format!("{} to {}, n={count}", number(self.min), number(self.max)),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn compare(a: &[Value], b: &[Value]) -> Option<Comparison> {
        let (a, b) = (Side::of(a).unwrap(), Side::of(b).unwrap());
        Comparison::new(["a".to_owned(), "b".to_owned()], [&a, &b])
    }

    fn produce(value: &f64) -> Value {
        json!({"kind": "produce", "megabytes_per_second": value, "latency_ms": {"p99": value}, "acks": -1})
    }

    #[test]
    fn a_side_is_better_only_beyond_both_spreads() {
        use Outcome::*;
        let table: [(&[f64], &[f64], [Outcome; 2]); 5] = [
            (&[10.0, 12.0], &[13.0, 14.0], [BBetter, ABetter]),
            (&[13.0, 14.0], &[0.0, 0.0], [ABetter, BBetter]),
            (&[10.0, 11.0, 13.5], &[13.0, 14.0], [WithinSpread; 2]),
            (&[13.5], &[13.0, 14.0], [WithinSpread; 2]),
            (&[1.0], &[13.0, 14.0], [SpreadUnknown; 2]),
        ];
        for (a, b, expected) in table {
            let runs = |values: &[f64]| values.iter().map(produce).collect::<Vec<_>>();
            let comparison = compare(&runs(a), &runs(b)).unwrap();
            let found: Vec<_> = comparison.loads[0]
                .figures
                .iter()
                .map(|it| it.result)
                .collect();
            assert_eq!(found, expected, "{a:?} {b:?}");
        }
    }

    #[test]
    fn a_result_from_few_samples_comes_with_its_chance() {
        let warnings = |count| {
            let (a, b) = (vec![produce(&1.0); count], vec![produce(&2.0); count]);
            compare(&a, &b).unwrap().warnings.concat()
        };
        assert!(warnings(3).contains("1 figure in 10."), "{}", warnings(3));
        assert!(!warnings(4).contains("chance"), "{}", warnings(4));
    }

    #[test]
    fn different_hardware_and_parameters_are_named() {
        let all = |cores: usize, disk: f64, replicas: usize| {
            let sample = json!({"megabytes_per_second": 5.0});
            [json!({"kind": "all", "produce": produce(&5.0), "run": {
                "generator": {"host": {"cores": cores, "cpu_model": "x", "name": cores.to_string()}},
                "disks": [{"write_megabytes_per_second": disk}],
                "broker": "Ringmain", "replication_factor": replicas,
                "loads": [{"name": "produce_large", "samples": [sample, sample]}],
            }})]
        };
        let alike = compare(&all(2, 800.0, 1), &all(2, 900.0, 1)).unwrap();
        assert_eq!(
            (alike.loads.len(), alike.warnings.len()),
            (1, 0),
            "{alike:?}"
        );
        let expected = [
            "The runs differ in hardware: host cores (A 2, B 8); disk writes (A 800 MB/s, B 400 MB/s).",
            "The runs differ in parameters: replication factor (A 1, B 3).",
        ];
        assert_eq!(
            compare(&all(2, 800.0, 1), &all(8, 400.0, 3))
                .unwrap()
                .warnings,
            expected
        );
        let with_single = compare(&all(2, 800.0, 1), &[produce(&5.0)]).unwrap();
        assert_eq!(with_single.loads[0].name, "produce");
    }

    #[test]
    fn disks_are_compared_by_their_durable_rate() {
        let all = |write: f64, durable: f64| {
            [
                json!({"kind": "all", "end_to_end": produce(&5.0), "run": {"disks": [{
                    "write_megabytes_per_second": write, "durable_write_megabytes_per_second": durable,
                }]}}),
            ]
        };
        let differs = |other: [Value; 1]| {
            let comparison = compare(&all(3600.0, 800.0), &other).unwrap();
            comparison.conditions.iter().any(|it| it.differs)
        };
        assert!(!differs(all(1200.0, 850.0)));
        assert!(differs(all(3600.0, 400.0)));

        let mut with_burst = all(3600.0, 2000.0);
        with_burst[0]["run"]["disks"][0]["sustained_write_megabytes_per_second"] = json!(800.0);
        assert!(!differs(with_burst));

        let earlier_release = json!({"kind": "all", "end_to_end": produce(&5.0), "disk": {
            "sequential_write_megabytes_per_second": 3600.0,
        }});
        let comparison = compare(&all(3600.0, 800.0), &[earlier_release]).unwrap();
        let disks = (comparison.conditions.iter()).filter(|it| it.name.ends_with("disk writes"));
        assert_eq!(disks.map(|it| it.differs).collect::<Vec<_>>(), [false; 2]);
    }

    #[test]
    fn different_benchmarks_and_damaged_figures_are_not_compared() {
        let consume = json!({"kind": "consume", "megabytes_per_second": 1});
        assert!(compare(&[produce(&1.0)], &[consume]).is_none());
        for value in [json!("fast"), json!(-1), json!(1e300), Value::Null] {
            let run = json!({"kind": "net", "megabytes_per_second": value});
            assert!(Side::of(&[run]).is_err(), "{value}");
        }
    }
}
