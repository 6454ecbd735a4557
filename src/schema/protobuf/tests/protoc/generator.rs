//! Random files that `protoc` accepts, in proto2, proto3 and the editions, with the options of `checks.proto`.
//!
//! In the templates, `~` marks a place where whitespace or a comment may be.

use rand::rngs::Xoshiro256PlusPlus as Random;
use rand::{Rng, SeedableRng};

use crate::protobuf::ast::grouped;

type Choices = &'static [&'static str];

const UNSIGNED: Choices = &["0", "2", "9", "0x1F", "017", "4294967295"];
const SIGNED: Choices = &["0", "-~1", "7", "7", "-0x10", "-010", "2147483647"];
const REALS: Choices = &[
    "0",
    "1",
    "1.50",
    "0.1",
    "0.0001",
    "1234567.1",
    "3.14159265358979",
    "-~2.5e-7",
    "1e+30",
    "1E300",
    "5e-324",
    ".5",
    "5.",
    "-0.0",
    "16777217",
    "1e19",
    "inf",
    "-inf",
    "nan",
];
const BOOLEANS: Choices = &["true", "false"];
const STRINGS: Choices = &[
    "''",
    "'abc'",
    "'abc'",
    r#""it's" ~ ' "so"'"#,
    r"'\a\b\f\n\r\t\v\\\?'",
    r"'\303\251'",
    r"'\xc3' '\xA9'",
    r"'\u00e9\U0001F600'",
    r"'\ud83d\ude00'",
    "'é😀'",
    r"'a\0b\0001\x7f'",
    "'// /* */'",
];
const BYTES: Choices = &[
    "'abc'",
    "'12'",
    "''",
    r"'\377\0\x80a'",
    r"'\303\251'",
    "'é'",
    r"'\ud800'",
];

/// The parts of a path within `checks.Rules`, its values, and how often it may be set.
const LEAVES: &[(Choices, Choices, usize)] = &[
    (&["text", "shortest"], UNSIGNED, 1),
    (&["text", "longest"], UNSIGNED, 1),
    (&["text", "in"], STRINGS, 3),
    (&["text", "raw"], BYTES, 1),
    (&["text", "(plate)"], BOOLEANS, 1),
    (&["text", "(codes)"], SIGNED, 3),
    (&["text", "(limits)", "wide"], REALS, 1),
    (&["text", "(limits)", "signed"], SIGNED, 1),
    (&["numbers", "wide"], REALS, 1),
    (&["numbers", "narrow"], REALS, 1),
    (&["numbers", "in"], REALS, 3),
    (&["numbers", "level"], &["LOW", "HIGH"], 1),
    (
        &["others"],
        &[
            "{}",
            "{}",
            "{ longest: 3 in: [] }",
            "{ in: ['a', 'a'] [plate]: t; in: 'b' }",
        ],
        3,
    ),
    (
        &["labels"],
        &[
            "{ key: 'a' value: 1 }",
            "{ value: 2, key: 'a' }",
            "{ key: 'b' }",
        ],
        2,
    ),
    (
        &["any"],
        &["{ [type.googleapis.com~/~checks.Numbers] { narrow: 1.25 wide: -Infinity } }"],
        1,
    ),
    (&["note", "by"], STRINGS, 1),
    (&["note", "at"], SIGNED, 1),
    (&["left"], SIGNED, 1),
    // Braces cannot have two fields of one oneof, so only a path sets the last.
    (&["right"], SIGNED, 1),
];

const SCALARS: &[(&str, Choices)] = &[
    ("int32", SIGNED),
    ("sfixed64", SIGNED),
    ("uint64", UNSIGNED),
    ("double", REALS),
    ("float", REALS),
    ("bool", BOOLEANS),
    ("string", STRINGS),
    ("bytes", BYTES),
];

pub fn file(seed: u64) -> String {
    let mut random = Random::seed_from_u64(seed);
    // In the last of these packages, the name `checks` means another package than at the root.
    let suffix = ["", ".a~.~b", ".checks.v1"][random.next_u64() as usize % 3];
    let mut it = Generator {
        random,
        seed,
        syntax: ["proto2", "proto3", "2023", "2024"][seed as usize % 4],
        package: format!("p{seed}{suffix}"),
        names: 0,
    };
    let text = it.file();
    let gaps = ["", "", "", "", "", " ", "\n", " /* ; */", " // }\n", "\x0C"];
    text.split('~')
        .map(|part| part.to_owned() + it.pick(&gaps))
        .collect()
}

struct Generator {
    random: Random,
    seed: u64,
    syntax: &'static str,
    package: String,
    /// The number of names given so far.
    names: usize,
}

impl Generator {
    fn file(&mut self) -> String {
        let keyword = if self.is_edition() {
            "edition"
        } else {
            "syntax"
        };
        let mut text = format!(
            "{keyword}~=~'{}'~;\npackage {};\n",
            self.syntax, self.package
        );
        let kind = match self.syntax {
            "2024" => self.pick(&["", "public"]),
            _ => self.pick(&["", "public", "weak"]),
        };
        text +=
            &format!("import {kind} 'google/protobuf/timestamp.proto'; import 'checks.proto';\n");
        let mut options = self.rules("file");
        options.extend(self.some(&["java_package = 'a' '.b'", "optimize_for = CODE_SIZE"]));
        if self.is_edition() {
            let kind = if self.syntax == "2024" { "option" } else { "" };
            text += &format!("import {kind} 'google/protobuf/cpp_features.proto';\n");
            options.extend(self.some(&[
                "features~.~field_presence = EXPLICIT",
                "features.repeated_field_encoding = EXPANDED",
                "features.message_encoding = DELIMITED",
                "features~.~(pb.cpp)~.string_type = VIEW",
            ]));
        }
        if self.syntax == "2024" {
            options.extend(self.some(&["features.default_symbol_visibility = LOCAL_ALL"]));
        }
        let mut parts = vec![
            statements(options),
            self.enumeration("Top"),
            self.message("Root", 2),
            self.service(),
        ];
        if self.syntax != "proto3" {
            parts.push(self.extensions());
        }
        text + &self.shuffled(parts)
    }

    fn message(&mut self, name: &str, depth: usize) -> String {
        format!("{}message {name} {}\n", self.visibility(), self.body(depth))
    }

    fn body(&mut self, depth: usize) -> String {
        let mut parts = vec![
            statements(self.rules("message")),
            self.reserved(&["40", "41 to 0x2B", "0144"]),
        ];
        let mut numbers = vec!["1", "2", "0x3", "010", "10", "011", "18999"];
        for _ in 0..self.below(4) {
            let number = numbers.remove(self.below(numbers.len()));
            parts.push(self.field(number, false, depth));
        }
        if self.below(3) == 0 {
            let fields: Vec<_> = (0..=self.below(2))
                .map(|it| self.field(numbers[it], true, depth))
                .collect();
            let (name, options) = (self.name("choice"), statements(self.rules("oneof")));
            parts.push(format!(
                "oneof {name} {{ {options} {} }}\n",
                fields.concat()
            ));
        }
        if self.syntax != "proto3" && self.below(3) == 0 {
            let end = self.pick(&["max", "536870911", "30000"]);
            parts.push(format!(
                "extensions 20000 to {end}, 200 {};\n",
                list(self.rules("range"))
            ));
        }
        if depth > 0 && self.below(2) == 0 {
            let names = [self.name("Inner"), self.name("Kind")];
            parts.extend([
                self.message(&names[0], depth - 1),
                self.enumeration(&names[1]),
            ]);
        }
        format!("{{\n{}}}", self.shuffled(parts))
    }

    fn field(&mut self, number: &str, is_in_oneof: bool, depth: usize) -> String {
        let mut options = self.rules("field");
        for _ in 0..self.below(8).saturating_sub(5) {
            options.push(format!(
                "({}) = {}",
                self.extension("marks"),
                self.pick(REALS)
            ));
        }
        options.extend(self.some(&["deprecated = true", "lazy = false"]));
        let label = match self.syntax {
            _ if is_in_oneof => "",
            "proto2" => self.pick(&["optional", "optional", "required", "repeated"]),
            "proto3" => self.pick(&["", "optional", "repeated"]),
            _ => self.pick(&["", "", "repeated"]),
        };
        let name = self.name("a_field");
        let (scalar, defaults) = self.pick(SCALARS);
        let declaration = match self.below(8) {
            0 if self.syntax == "proto2" && depth > 0 => {
                let (name, body) = (self.name("Group"), self.body(depth - 1));
                return format!("{label} group {name} = {number} {} {body}\n", list(options));
            }
            1 if !is_in_oneof => {
                if self.is_edition() {
                    options.extend(self.some(&["features.utf8_validation = NONE"]));
                }
                format!("map~<~string~,~{}~>", self.pick(&["Root", scalar]))
            }
            2 => format!(
                "{label}~.{}~.~{}",
                self.package.clone(),
                self.pick(&["Root", "Top"])
            ),
            3 => format!(
                "{label} {}",
                self.pick(&["Root", "Top", "google.~protobuf~.Timestamp"])
            ),
            _ => {
                let is_single = label != "repeated";
                if self.is_edition() && is_single && !is_in_oneof && self.below(2) == 0 {
                    let presence = self.pick(&["IMPLICIT", "LEGACY_REQUIRED"]);
                    options.push(format!("features = {{ field_presence: {presence} }}"));
                } else if self.syntax != "proto3" && is_single {
                    options.insert(0, format!("default = {}", self.pick(defaults)));
                }
                format!("{label} {scalar}")
            }
        };
        if self.below(6) == 0 {
            options.insert(0, format!("json_name = '{name}\\303\\251'"));
        }
        format!("{declaration} {name}~=~{number}~{};\n", list(options))
    }

    fn enumeration(&mut self, name: &str) -> String {
        let is_closed = self.syntax == "proto2" || self.is_edition() && self.below(2) == 0;
        let mut options = self.rules("enum");
        if is_closed && self.is_edition() {
            options.push("features.enum_type = CLOSED".to_owned());
        }
        let mut numbers = vec![if is_closed {
            self.pick(&["0", "5"])
        } else {
            "0"
        }];
        numbers.extend(
            ["3", "-~2", "010", "-0x80000000"]
                .into_iter()
                .filter(|_| self.below(2) == 0),
        );
        if self.below(3) == 0 {
            numbers.push(self.pick(&numbers));
            options.push("allow_alias = true".to_owned());
        }
        let last = self.pick(&[
            "99 to max",
            "99 to 536870911",
            "600000000 to 700000000",
            "99 to 2147483647",
        ]);
        let mut text = statements(options) + &self.reserved(&["-9 to~-7", last]);
        for number in numbers {
            let start = self.pick(&["A_B", "Z_Y"]);
            text += &format!(
                "{} = {number} {};\n",
                self.name(start),
                list(self.rules("constant"))
            );
        }
        format!("{}enum {name} {{\n{text}}}\n", self.visibility())
    }

    fn reserved(&mut self, ranges: &[&str]) -> String {
        let names = if self.is_edition() {
            ["old", "to"]
        } else {
            ["'old'", "'to'"]
        };
        let lists = [self.some(ranges), self.some(&names)];
        let lists = lists.iter().filter(|it| !it.is_empty());
        lists
            .map(|it| format!("reserved {};\n", it.join(", ")))
            .collect()
    }

    /// Includes an option of the file's own, for `checks.Text`.
    fn extensions(&mut self) -> String {
        let label = if self.is_edition() { "" } else { "optional" };
        let (package, number) = (self.package.clone(), 1000 + self.seed);
        let mut text = format!(
            "message Base {{ extensions 1 to 9; }} extend~.{package}.Base {{ {label} Root late = 9; }}
            extend Base {{ repeated Top early = 1; }} extend .checks.Text {{ {label} bool own = {number}; }}
            message User {{ {label} bool used = 1 [(.checks.field).text.(own) = true, (.checks.field).left = 1]; }}\n"
        );
        if self.syntax == "proto2" {
            text += &format!(
                "extend Base {{ optional group Extra = 5 {} }}\n",
                self.body(1)
            );
            text += "message Set { option message_set_wire_format = true; extensions 4 to 536870911, 600000000 to max; }
                extend Set { optional Extra item = 2000000000; }\n";
        }
        text
    }

    fn service(&mut self) -> String {
        let (outer, inner) = (
            statements(self.rules("service")),
            statements(self.rules("method")),
        );
        let request = format!("{}~.{}.Root", self.pick(&["", "stream"]), self.package);
        format!(
            "service Calls {{ {outer} rpc Call~(~{request}~) returns (stream Root) {{ {inner} }} }}\n"
        )
    }

    /// The settings of the option `name`: some in braces, and then some as paths.
    fn rules(&mut self, name: &str) -> Vec<String> {
        let (mut in_braces, mut paths) = (Vec::new(), Vec::new());
        let (rarity, has_braces) = (self.pick(&[3, 8, 20, 1000, 1000]), self.below(2) == 0);
        for (index, (path, values, count_max)) in LEAVES.iter().enumerate() {
            for _ in 0..usize::from(self.below(rarity) == 0) * (1 + self.below(*count_max)) {
                let value = self.pick(values);
                if has_braces && index + 1 < LEAVES.len() && self.below(3) > 0 {
                    in_braces.push((*path, value));
                    continue;
                }
                let mut text = format!("(~{}~)", self.extension(name));
                for part in *path {
                    text += &match part.strip_prefix('(') {
                        Some(rest) => format!("~.~({}", self.extension(rest)),
                        None => format!("~.~{part}"),
                    };
                }
                paths.insert(self.below(paths.len() + 1), format!("{text}~=~{value}"));
            }
        }
        if !in_braces.is_empty() {
            paths.insert(
                0,
                format!(
                    "({}) = {{ {} }}",
                    self.extension(name),
                    self.entries(in_braces)
                ),
            );
        }
        paths
    }

    fn entries(&mut self, leaves: Vec<(Choices, &'static str)>) -> String {
        let mut entries = Vec::new();
        for (key, leaves) in grouped(
            leaves
                .into_iter()
                .map(|it| (it.0[0], (&it.0[1..], it.1)))
                .collect(),
        ) {
            let key = match key.strip_prefix('(') {
                Some(rest) => format!(
                    "[~{}{}~]",
                    self.pick(&["", "checks~.~"]),
                    rest.trim_end_matches(')')
                ),
                None => key.replace("note", "Note"),
            };
            let is_message = !leaves[0].0.is_empty() || leaves[0].1.starts_with('{');
            let colon = if is_message {
                self.pick(&[":", ""])
            } else {
                ":"
            };
            let values = if !leaves[0].0.is_empty() {
                let (open, close) = self.pick(&[("{", "}"), ("<", ">")]);
                vec![format!("{open} {} {close}", self.entries(leaves))]
            } else if leaves.len() > 1 && self.below(2) == 0 {
                vec![format!(
                    "[{}]",
                    Vec::from_iter(leaves.iter().map(|it| it.1)).join(", ")
                )]
            } else {
                leaves.iter().map(|it| it.1.to_owned()).collect()
            };
            for value in values {
                entries.push(format!(
                    "{key}~{colon}~{value}{} ",
                    self.pick(&["", ",", ";"])
                ));
            }
        }
        self.shuffled(entries)
    }

    fn extension(&mut self, name: &str) -> String {
        let needs_dot = self.package.contains("checks") || self.below(4) == 0;
        format!("{}checks~.~{name}", if needs_dot { "." } else { "" })
    }

    fn visibility(&mut self) -> &'static str {
        if self.syntax == "2024" {
            self.pick(&["", "export ", "local "])
        } else {
            ""
        }
    }

    fn is_edition(&self) -> bool {
        !self.syntax.starts_with("proto")
    }

    fn name(&mut self, start: &str) -> String {
        self.names += 1;
        format!("{start}{}", self.names)
    }

    fn some(&mut self, all: &[&str]) -> Vec<String> {
        let some = all.iter().filter(|_| self.below(3) == 0);
        some.map(|it| (*it).to_owned()).collect()
    }

    fn shuffled(&mut self, mut parts: Vec<String>) -> String {
        parts.sort_by_cached_key(|_| self.random.next_u64());
        parts.concat()
    }

    fn pick<T: Copy>(&mut self, all: &[T]) -> T {
        all[self.below(all.len())]
    }

    fn below(&mut self, count: usize) -> usize {
        self.random.next_u64() as usize % count
    }
}

fn statements(options: Vec<String>) -> String {
    options.iter().map(|it| format!("option {it};\n")).collect()
}

fn list(options: Vec<String>) -> String {
    match options.is_empty() {
        true => String::new(),
        false => format!("[{}]", options.join(",~")),
    }
}
