//! A descriptor in `protoc`'s text format, without the order of what has none.

use std::collections::HashMap;

#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Node {
    key: String,
    value: String,
    children: Vec<Node>,
}

/// The files of a `FileDescriptorSet`, by name.
pub fn files(text: &str) -> HashMap<String, Node> {
    let mut files = nodes(&mut text.lines());
    files.iter_mut().for_each(Node::sort);
    let name = |it: &Node| it.value_of("name").trim_matches('"').to_owned();
    files.into_iter().map(|it| (name(&it), it)).collect()
}

/// Each line is `key: value`, `key {` or `}`.
fn nodes(lines: &mut std::str::Lines<'_>) -> Vec<Node> {
    let mut all = Vec::new();
    while let Some(line) = lines.next().map(str::trim).filter(|it| *it != "}") {
        let (key, value) = line
            .split_once(": ")
            .unwrap_or((line.trim_end_matches(" {"), ""));
        let children = if value.is_empty() {
            nodes(lines)
        } else {
            Vec::new()
        };
        let (key, value) = (key.to_owned(), value.to_owned());
        all.push(Node {
            key,
            value,
            children,
        });
    }
    all
}

impl Node {
    /// The path to the first difference, with both sides.
    pub fn difference(&self, other: &Self) -> Option<String> {
        if self == other {
            return None;
        }
        let mut pairs = self.children.iter().zip(&other.children);
        let inner = pairs.find_map(|(a, b)| a.difference(b));
        let is_alike = self.key == other.key && self.children.len() == other.children.len();
        Some(match inner.filter(|_| is_alike) {
            Some(inner) => format!("{} {} > {inner}", self.key, self.value_of("name")),
            None => format!("{self:?} instead of {other:?}"),
        })
    }

    /// Options stay as they are, because `protoc` prints them in one order.
    fn sort(&mut self) {
        if self.key == "options" {
            return;
        }
        let is_placeholder = |it: &Self| it.value_of("name").ends_with("_GroupIndex\"");
        (self.children).retain(|it| !it.is_empty_options() && !is_placeholder(it));
        let dependencies: Vec<_> = self.all("dependency").map(|it| it.value.clone()).collect();
        let oneofs: Vec<_> = (self
            .all("oneof_decl")
            .map(|it| it.value_of("name").to_owned()))
        .collect();
        // An enum's first constant is its default, and the first alias of a number is its name in JSON.
        let mut counts = HashMap::new();
        for child in &mut self.children {
            match child.key.as_str() {
                "public_dependency" | "weak_dependency" => child.replace_index(&dependencies),
                "field" => {
                    let index = child.children.iter_mut().find(|it| it.key == "oneof_index");
                    index.into_iter().for_each(|it| it.replace_index(&oneofs));
                }
                "value" => {
                    let is_first = counts.is_empty();
                    let count = counts
                        .entry(child.value_of("number").to_owned())
                        .or_insert(0);
                    *count += 1;
                    child.value = format!("alias {count}, first: {is_first}");
                }
                _ => {}
            }
            child.sort();
        }
        self.children.sort();
    }

    fn replace_index(&mut self, names: &[String]) {
        self.value = names[self.value.parse::<usize>().unwrap()].clone();
    }

    fn is_empty_options(&self) -> bool {
        matches!(self.key.as_str(), "options" | "features") && self.children.is_empty()
    }

    fn all(&self, key: &str) -> impl Iterator<Item = &Self> {
        self.children.iter().filter(move |it| it.key == key)
    }

    fn value_of(&self, key: &str) -> &str {
        self.all(key).next().map_or("", |it| &it.value)
    }
}
