//! Selects a connection's next request: round-robin, or weighted to model keys of uneven popularity.

use rand::distr::Distribution;
use rand::distr::weighted::WeightedIndex;
use rand::rngs::StdRng;
use rand::{SeedableRng, rng};

/// Selects the next request of a connection.
#[derive(Debug)]
pub enum RequestSelector {
    InOrder {
        next: usize,
        requests: usize,
    },
    Weighted {
        shares: WeightedIndex<f64>,
        random: Box<StdRng>,
    },
}

impl RequestSelector {
    pub(crate) fn in_order(first: usize, requests: usize) -> Self {
        Self::InOrder {
            next: first,
            requests,
        }
    }

    /// By Zipf's law: partition or key `p` gets a share proportional to `1 / (p + 1)^exponent`.
    pub(crate) fn by_zipf(partitions: &[i32], exponent: f64) -> Result<Self, String> {
        let weights = partitions
            .iter()
            .map(|partition| (f64::from(*partition) + 1.0).powf(-exponent));
        let shares = WeightedIndex::new(weights)
            .map_err(|error| format!("--skew {exponent} gives no shares: {error}; use 0 to 10"))?;
        Ok(Self::Weighted {
            shares,
            random: Box::new(StdRng::from_rng(&mut rng())),
        })
    }

    pub fn take(&mut self) -> usize {
        match self {
            Self::InOrder { next, requests } => {
                let taken = *next;
                *next = (taken + 1) % *requests;
                taken
            }
            Self::Weighted { shares, random } => shares.sample(random),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shares(mut selector: RequestSelector, requests: usize) -> Vec<f64> {
        const DRAWS: usize = 100_000;
        let mut counts = vec![0_u32; requests];
        (0..DRAWS).for_each(|_| counts[selector.take()] += 1);
        let share = |count| f64::from(count) / DRAWS as f64;
        counts.into_iter().map(share).collect()
    }

    #[test]
    fn without_skew_all_have_the_same_share() {
        assert_eq!(shares(RequestSelector::in_order(1, 4), 4), [0.25; 4]);
    }

    #[test]
    fn zipf_s_law_gives_the_first_partition_the_most() {
        // 1 + 1/2 + 1/4 = 7/4; the tolerance is over ten standard deviations.
        let selector = RequestSelector::by_zipf(&[0, 1, 3], 1.0).unwrap();
        for (found, wanted) in shares(selector, 3)
            .iter()
            .zip([4.0 / 7.0, 2.0 / 7.0, 1.0 / 7.0])
        {
            assert!((found - wanted).abs() < 0.02, "{found} instead of {wanted}");
        }
    }
}
