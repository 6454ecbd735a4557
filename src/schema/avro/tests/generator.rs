//! Random schemas, in pairs that differ a little.
//!
//! Each type takes its choices from a seed of its own. The second schema repeats the choices of the first except for a few,
//! so a change affects one type and leaves its neighbours alone.

use rand::rngs::Xoshiro256PlusPlus as Random;
use rand::{Rng, SeedableRng};

const NAMES: &[&str] = &[
    "A", "B", "C", "D", "E", "F", "G", "H", "_i9", "record", "map",
];
const NAMESPACES: &[&str] = &["", "n", "n.m", "other"];
const REALS: &[&str] = &[
    "0",
    "-0",
    "1",
    "1.50",
    "-0.0",
    "1e3",
    "1E7",
    "0.001",
    "0.00099",
    "0.1",
    "16777217",
    "123456789.125",
    "2.5e-300",
    "5e-324",
];
const PROPERTIES: &[&str] = &[
    "'z':1.0e2,'a':'é\\u00e9\\n\\u001f\\/😀'",
    "'meta':{'b':[1,2.50,null,{'y':true,'x':-0}],'a':9007199254740993}",
    "'avro.java.string':'String'",
    "'connect.version':1,'logicalType':'date'",
    "'arg':0,'logicalType':'timestamp-micros'",
    "'arg':0,'logicalType':'uuid'",
    "'scale':1,'precision':2,'other':1,'logicalType':'decimal'",
    "'scale':0,'precision':5,'range':1,'logicalType':'decimal'",
    "'doc':'Some \\\"text\\\"'",
    "'doc':''",
    "'doc':null",
    "'p':1,'q':1e999,'p':2",
];

pub struct Case {
    pub import: String,
    pub old: String,
    pub new: String,
}

pub fn case(seed: u64) -> Case {
    let mut generator = Generator {
        noise: Random::seed_from_u64(!seed),
        changes_per_mille: 0,
        has_mistakes: false,
        names: Vec::new(),
        awaited: Vec::new(),
    };
    let import = generator.document(seed ^ 1 << 40, 2);
    let imported = generator.names.clone();
    generator.has_mistakes = true;
    let old = generator.document(seed, 4);
    generator.names = imported;
    generator.changes_per_mille = [10, 25, 60][seed as usize % 3];
    let mut new = old.clone();
    let names = generator.names.clone();
    while new == old {
        generator.names = names.clone();
        new = generator.document(seed, 4);
    }
    let [import, old, new] = [import, old, new].map(|it| super::quoted(&it));
    Case { import, old, new }
}

#[derive(Clone)]
struct Made {
    text: String,
    /// What must be unique in a union.
    key: String,
    default: Option<String>,
}

fn made(text: String, key: &str, default: Option<String>) -> Made {
    let key = key.to_owned();
    Made { text, key, default }
}

struct Generator {
    noise: Random,
    changes_per_mille: u32,
    has_mistakes: bool,
    /// Full names, with a default once their definition has ended.
    names: Vec<(String, Option<String>)>,
    /// Names that were used before their definition.
    awaited: Vec<String>,
}

fn child(choices: &mut Random) -> Random {
    Random::seed_from_u64(choices.next_u64())
}

impl Generator {
    fn below(&mut self, choices: &mut Random, count: usize) -> usize {
        let choice = choices.next_u32();
        let is_changed = self.noise.next_u32() % 1000 < self.changes_per_mille;
        (if is_changed {
            self.noise.next_u32()
        } else {
            choice
        }) as usize
            % count
    }

    fn pick(&mut self, choices: &mut Random, words: &[&'static str]) -> &'static str {
        words[self.below(choices, words.len())]
    }

    fn sometimes(
        &mut self,
        choices: &mut Random,
        one_in: usize,
        members: &[&'static str],
    ) -> String {
        match (self.below(choices, one_in), self.pick(choices, members)) {
            (0, member) => format!(",{member}"),
            _ => String::new(),
        }
    }

    fn document(&mut self, seed: u64, depth: usize) -> String {
        let choices = &mut Random::seed_from_u64(seed);
        let root = match self.below(choices, 4) {
            0 => self.any(child(choices), "", depth),
            _ => self.named(child(choices), "record", "", depth),
        };
        let mut fields = String::new();
        for (number, name) in std::mem::take(&mut self.awaited).into_iter().enumerate() {
            let late = super::record(&name, "{'name':'late','type':'int'}");
            fields += &format!(",{{'name':'late{number}','type':{late}}}");
            self.names.push((name, Some("{'late':1}".to_owned())));
        }
        match fields.is_empty() {
            true => root.text,
            false => super::record(
                &format!("Top{depth}"),
                &format!("{{'name':'top','type':{}}}{fields}", root.text),
            ),
        }
    }

    fn any(&mut self, mut choices: Random, namespace: &str, depth: usize) -> Made {
        let choices = &mut choices;
        let (is_optional, sort) = (self.below(choices, 8) == 0, self.below(choices, 16));
        let inner = child(choices);
        if sort < 3 && depth > 0 {
            return self.union(inner, namespace, depth);
        }
        let it = self.branch(inner, namespace, depth);
        match is_optional && it.key != "null" {
            true => made(format!("['null',{}]", it.text), "", Some("null".to_owned())),
            false => it,
        }
    }

    fn union(&mut self, mut choices: Random, namespace: &str, depth: usize) -> Made {
        let mut branches: Vec<Made> = Vec::new();
        for _ in 0..4 {
            let inner = child(&mut choices);
            let before = (self.names.clone(), self.awaited.clone());
            let branch = self.branch(inner, namespace, depth - 1);
            if self.below(&mut choices, 3) == 0 || branches.iter().any(|it| it.key == branch.key) {
                (self.names, self.awaited) = before;
            } else {
                branches.push(branch);
            }
        }
        let default = branches
            .get(self.below(&mut choices, 2))
            .and_then(|it| it.default.clone());
        let texts: Vec<_> = branches.into_iter().map(|it| it.text).collect();
        made(format!("[{}]", texts.join(", ")), "", default)
    }

    fn branch(&mut self, mut choices: Random, namespace: &str, depth: usize) -> Made {
        let choices = &mut choices;
        let (sort, inner) = (self.below(choices, 16), child(choices));
        let properties = self.sometimes(choices, 4, PROPERTIES);
        match sort {
            0..=2 if depth > 0 => self.named(inner, "record", namespace, depth),
            3 | 4 => self.named(inner, "enum", namespace, depth),
            5 => self.named(inner, "fixed", namespace, depth),
            6 | 7 if depth > 0 => {
                let items = self.any(inner, namespace, depth - 1);
                let (kind, key, default) = match (sort, items.default) {
                    (6, default) => (
                        "array",
                        "items",
                        format!("[{}]", default.unwrap_or_default()),
                    ),
                    (_, Some(default)) => {
                        ("map", "values", format!("{{'z':{default},'k':{default}}}"))
                    }
                    (_, None) => ("map", "values", "{}".to_owned()),
                };
                made(
                    format!("{{'{key}':{}{properties},'type':'{kind}'}}", items.text),
                    kind,
                    Some(default),
                )
            }
            8 | 9 if !self.names.is_empty() => {
                let position = self.below(choices, self.names.len());
                self.reference(position, namespace)
            }
            10 if self.below(choices, 6) == 0 => {
                let name = format!("late.L{depth}");
                if !self.awaited.contains(&name) && self.names.iter().all(|it| it.0 != name) {
                    self.awaited.push(name.clone());
                }
                made(format!("'{name}'"), &name, None)
            }
            _ => self.primitive(inner, &properties),
        }
    }

    fn primitive(&mut self, mut choices: Random, properties: &str) -> Made {
        let real = self.pick(&mut choices, REALS);
        let kinds = [
            ("null", "null"),
            ("boolean", "true"),
            ("int", "-7"),
            ("long", "9007199254740993"),
            ("float", real),
            ("double", real),
            ("bytes", "'\\u00ff\\u0000€'"),
            ("string", "'text'"),
        ];
        let (kind, default) = kinds[self.below(&mut choices, kinds.len())];
        let text = match properties.is_empty() && self.below(&mut choices, 6) > 0 {
            true => format!("'{kind}'"),
            false => format!("{{'type':'{kind}'{properties}}}"),
        };
        made(text, kind, Some(default.to_owned()))
    }

    fn reference(&mut self, position: usize, namespace: &str) -> Made {
        let (name, default) = self.names[position].clone();
        let short = name
            .rsplit_once('.')
            .filter(|it| it.0 == namespace && position.is_multiple_of(2));
        match default.is_none() && !name.contains('.') && !namespace.is_empty() {
            // Java has no spelling for this reference.
            true => made("'string'".to_owned(), "string", None),
            false => made(
                format!("'{}'", short.map_or(&*name, |it| it.1)),
                &name,
                default,
            ),
        }
    }

    fn named(&mut self, mut choices: Random, kind: &str, outer: &str, depth: usize) -> Made {
        let choices = &mut choices;
        let former = NAMES[choices.clone().next_u32() as usize % NAMES.len()];
        let (simple, other) = (self.pick(choices, NAMES), self.pick(choices, NAMESPACES));
        let (namespace, mut text) = match self.below(choices, 4) {
            0 => (other, format!("'namespace':'{other}','name':'{simple}'")),
            1 => (
                other,
                format!("'name':'{other}.{simple}','namespace':'ignored'"),
            ),
            _ => (outer, format!("'name':'{simple}'")),
        };
        let name = format!("{namespace}.{simple}")
            .trim_start_matches('.')
            .to_owned();
        if let Some(position) = self.names.iter().position(|it| it.0 == name) {
            return self.reference(position, outer);
        }
        let position = self.names.len();
        self.names.push((name.clone(), None));
        let aliases = self.sometimes(
            choices,
            5,
            &[
                "'aliases':['n.B','A']",
                "'aliases':['.C','enum','other.D']",
                "'aliases':[]",
            ],
        );
        text += &match former != simple && self.noise.next_u32().is_multiple_of(2) {
            true => format!(",'aliases':['{former}']"),
            false => aliases,
        };
        text += &self.sometimes(choices, 3, PROPERTIES);
        let (body, default) = match kind {
            "enum" => {
                let symbols = self.pick(choices, &["'X'", "'X','Y'", "'Y','X','Z'", "'Z','X'"]);
                let default = self.sometimes(
                    choices,
                    3,
                    &["'default':'X'", "'default':'X'", "'default':null"],
                );
                (
                    format!("'type':'enum','symbols':[{symbols}]{default}"),
                    Some("'X'".to_owned()),
                )
            }
            "fixed" => {
                let size = self.pick(choices, &["0", "1", "2", "16"]);
                (
                    format!("'type':'fixed','size':{size}"),
                    Some("'ab'".to_owned()),
                )
            }
            _ => self.record(child(choices), namespace, depth),
        };
        self.names[position].1 = default.clone();
        made(format!("{{{text}, /* and */ {body}}}"), &name, default)
    }

    fn record(
        &mut self,
        mut choices: Random,
        namespace: &str,
        depth: usize,
    ) -> (String, Option<String>) {
        let choices = &mut choices;
        let (mut fields, mut defaults) = (Vec::new(), Vec::new());
        for name in ["d", "b", "c", "a", "int"] {
            let (is_present, mut own) = (self.below(choices, 5) < 3, child(choices));
            if !is_present {
                continue;
            }
            let it = self.any(child(&mut own), namespace, depth - 1);
            let (name, mut text) = match self.below(&mut own, 12) {
                0 => (format!("{name}2"), format!(",'aliases':['z','{name}']")),
                1 => (format!("{name}2"), String::new()),
                _ => (
                    name.to_owned(),
                    self.sometimes(&mut own.clone(), 300, &["'aliases':['b']"]),
                ),
            };
            text += &self.sometimes(&mut own, 5, PROPERTIES);
            text += &self.sometimes(
                &mut own,
                8,
                &[
                    "'order':'Descending'",
                    "'order':'ignore'",
                    "'order':'ascending'",
                ],
            );
            let mistakes = [
                "'default':true",
                "'default':3000000000",
                "'default':[1.5]",
                "'default':null",
                "'order':'up'",
            ];
            let mistake = self.sometimes(&mut own, 60, &mistakes);
            text += &match (&it.default, self.below(&mut own, 6)) {
                _ if self.has_mistakes && !mistake.is_empty() => mistake,
                (_, 0) if it.key == "double" => ",'default':'NaN'".to_owned(),
                (_, 0) if it.key == "float" => ",'default':' 1.5e1f'".to_owned(),
                (Some(default), 0..=3) => format!(",'default':{default}"),
                _ => String::new(),
            };
            fields.push(format!("{{'type':{}{text},'name':'{name}'}}", it.text));
            defaults.push(it.default.map(|it| format!("'{name}':{it}")));
        }
        let kind = if self.below(choices, 12) == 0 {
            "error"
        } else {
            "record"
        };
        let defaults: Option<Vec<_>> = defaults.into_iter().collect();
        (
            format!("'fields':[{}],'type':'{kind}'", fields.join(",")),
            defaults.map(|it| format!("{{{}}}", it.join(","))),
        )
    }
}
