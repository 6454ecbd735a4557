//! How much of the newest records fits into the machine's memory.

/// What is known of memory, in bytes.
#[derive(Debug, Clone, Copy)]
pub struct Memory {
    /// Of the machine, or of the control group where that has less.
    pub usable: u64,
    pub cores: u64,
    /// What a core's budgets take beside the tail cache.
    pub other_budgets: u64,
}

/// Budgets are given in steps of this.
const STEP_BYTES: u64 = 64 << 20;

/// Of the memory, a half is left to the page cache, through which older records are sent, and to whoever
/// else is here.
const SHARE: u64 = 2;

/// The tail cache of each core, where a larger one than `default` fits the machine. The broker shrinks it by itself.
pub fn tail_cache_bytes(memory: Memory, default: u64) -> Option<u64> {
    let per_core = memory.usable / memory.cores.max(1);
    let rounded = |bytes: u64| bytes - bytes % STEP_BYTES;
    let spare = rounded((per_core / SHARE).saturating_sub(memory.other_budgets));
    // A little more is no reason for a setting.
    (spare >= 2 * default).then_some(spare)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tail_cache_grows_within_half_of_the_memory() {
        let gib = |count: u64| count << 30;
        let table = [
            (gib(64), 8, Some(gib(3))),
            (gib(8), 2, Some(gib(1))),
            (gib(8), 3, None),
            (gib(4), 2, None),
            (gib(1), 4, None),
        ];
        for (usable, cores, expected) in table {
            let memory = Memory {
                usable,
                cores,
                other_budgets: gib(1),
            };
            let found = tail_cache_bytes(memory, 256 << 20);
            assert_eq!(found, expected, "{usable} bytes, {cores} cores");
        }
    }
}
