//! The topic setting with which an operator accepts the loss of a missing segment's records.

use std::fmt;
use std::ops::Range;

use ringmain_base::Offset;

pub const LOST_OFFSETS: &str = "ringmain.lost.offsets";
pub(crate) const ITEM_RULE: &str = "Each item must be PARTITION:FIRST-LAST, such as 0:100-199";

/// One item of [`LOST_OFFSETS`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LostOffsets {
    pub partition: i32,
    pub offsets: Range<Offset>,
}

impl LostOffsets {
    pub fn parse(item: &str) -> Option<Self> {
        let (partition, offsets) = item.split_once(':')?;
        Some(Self {
            partition: partition.trim().parse().ok().filter(|it| *it >= 0)?,
            offsets: parse_offsets(offsets)?,
        })
    }
}

/// Parses `FIRST-LAST`, which includes both.
pub fn parse_offsets(text: &str) -> Option<Range<Offset>> {
    let (first, last) = text.split_once('-')?;
    let [first, last] = [first, last].map(|it| it.trim().parse::<i64>().ok());
    Some(Offset(first?)..Offset(last?.checked_add(1)?)).filter(|it| !it.is_empty())
}

impl fmt::Display for LostOffsets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Range { start, end } = &self.offsets;
        write!(f, "{}:{}-{}", self.partition, start.0, end.0 - 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_item_names_a_partition_and_its_first_and_last_offset() {
        let item = LostOffsets::parse("3: 100 - 199").unwrap();
        assert_eq!(item.offsets, Offset(100)..Offset(200));
        assert_eq!(item.to_string(), "3:100-199");
        let last_offset = format!("0:1-{}", i64::MAX);
        for text in ["", "0:5", "5-6", "0:6-5", "-1:5-6", "0:-5-6", &last_offset] {
            assert_eq!(LostOffsets::parse(text), None, "{text}");
        }
    }
}
