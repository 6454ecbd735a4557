//! All findings of `tune check`, as JSON and as text.

use serde::Serialize;

use super::finding::{Finding, Level};
use super::points;
use ringmain_base::compact::SortCompact;
use ringmain_base::text::{counted, printable};
use ringmain_command::Failure;

#[derive(Debug, Serialize)]
pub struct Report {
    /// Whether the broker can start here and loses no acknowledged records.
    pub(crate) is_fit: bool,
    pub(crate) points: Vec<Finding>,
}

impl Report {
    pub fn new(points: Vec<Finding>) -> Self {
        Self {
            is_fit: points.iter().all(|it| it.level < Level::Problem),
            points,
        }
    }

    pub fn count(&self, level: Level) -> u64 {
        self.points.iter().filter(|it| it.level == level).count() as u64
    }

    fn has_several_directories(&self) -> bool {
        self.points
            .iter()
            .any(|it| it.point == points::SEPARATE_DISKS)
    }

    /// The most severe findings come last, where they stay visible in a terminal.
    pub fn text(&self) -> String {
        let mut points: Vec<&Finding> = self.points.iter().collect();
        points.sort_compact_by_key(|point| point.level);
        let mut text = String::new();
        for point in points {
            text.push_str(&point.text(self.has_several_directories()));
        }
        text.push_str(&format!(
            "\n{}: {} ok, {} unknown, {} with advice, {}",
            counted(self.points.len() as u64, "check"),
            self.count(Level::Ok),
            self.count(Level::Unseen),
            self.count(Level::Advice),
            counted(self.count(Level::Problem), "problem"),
        ));
        text
    }

    pub fn result(&self) -> Result<(), Failure> {
        if self.is_fit {
            return Ok(());
        }
        let problems = self.points.iter().filter(|it| it.level == Level::Problem);
        let problems: Vec<String> = problems
            .map(|it| it.title(self.has_several_directories()))
            .collect();
        Err(Failure::run(format!(
            "fix these problems before you start a broker here: {}",
            problems.join(", ")
        )))
    }
}

impl Finding {
    fn title(&self, names_directory: bool) -> String {
        match self.directory.as_ref().filter(|_| names_directory) {
            Some(directory) => format!("{} ({})", self.point.title, printable(directory)),
            None => self.point.title.to_owned(),
        }
    }

    /// Returns one line, plus further lines if the finding needs action.
    fn text(&self, names_directory: bool) -> String {
        let level = match self.level {
            Level::Ok => "ok",
            Level::Unseen => "unknown",
            Level::Advice => "advice",
            Level::Problem => "problem",
        };
        let title = self.title(names_directory);
        let mut text = format!("{level:<8} {title}: {}\n", printable(&self.found));
        if let Some(wanted) = self
            .should_be
            .as_ref()
            .filter(|_| self.level >= Level::Advice)
        {
            text.push_str(&format!("{:9}Recommended: {}.\n", "", printable(wanted)));
            text.push_str(&format!("{:9}{}\n", "", self.point.why));
        }
        for command in &self.commands {
            text.push_str(&format!("{:9}$ {}\n", "", printable(command)));
        }
        text
    }
}
