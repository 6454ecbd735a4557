//! Partitions that an operator has pinned to a core: `ringmain.placement.pinned`.

/// `orders-3:1`: partition 3 of `orders` belongs on core 1.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct PinnedPartition {
    pub topic: String,
    pub partition: i32,
    pub core: usize,
}

impl PinnedPartition {
    /// Returns `None` if the text is malformed.
    pub fn parse(text: &str) -> Option<Self> {
        let (partition, core) = text.rsplit_once(':')?;
        let (topic, partition) = partition.rsplit_once('-')?;
        let number =
            |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
        if topic.is_empty() || !number(partition) || !number(core) {
            return None;
        }
        Some(Self {
            topic: topic.to_owned(),
            partition: partition.parse().ok()?,
            core: core.parse().ok()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pin_names_topic_partition_and_core() {
        let pinned = |topic: &str, partition, core| {
            Some(PinnedPartition {
                topic: topic.to_owned(),
                partition,
                core,
            })
        };
        for (text, expected) in [
            ("orders-3:1", pinned("orders", 3, 1)),
            ("a-b.c_d-0:12", pinned("a-b.c_d", 0, 12)),
            ("orders-3", None),
            ("orders:1", None),
            ("-3:1", None),
            ("orders-+3:1", None),
            ("orders-3:", None),
            ("orders-99999999999:1", None),
        ] {
            assert_eq!(PinnedPartition::parse(text), expected, "{text}");
        }
    }
}
