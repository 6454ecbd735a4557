//! Latencies: their percentiles, and the text form that HdrHistogram's plotter reads.

use std::fmt::Write;

use hdrhistogram::Histogram;

/// The percentiles that every report shows, and their names.
pub(crate) const QUANTILES: [(&str, f64); 5] = [
    ("p50", 0.5),
    ("p90", 0.9),
    ("p99", 0.99),
    ("p99.9", 0.999),
    ("p99.99", 0.9999),
];

/// Formats a histogram of nanoseconds like `outputPercentileDistribution` of Java's HdrHistogram: in milliseconds, with
/// five lines for each halving of the distance to 100 %.
pub(crate) fn percentile_text(histogram: &Histogram<u64>) -> String {
    const LINES_PER_HALF: u32 = 5;
    const NANOSECONDS_PER_UNIT: f64 = 1e6;
    let mut text = format!(
        "{:>12} {:>14} {:>10} {:>14}\n\n",
        "Value", "Percentile", "TotalCount", "1/(1-Percentile)"
    );
    let mut count = 0;
    for step in histogram.iter_quantiles(LINES_PER_HALF) {
        count += step.count_since_last_iteration();
        let value = step.value_iterated_to() as f64 / NANOSECONDS_PER_UNIT;
        let quantile = step.quantile_iterated_to();
        // Writing to a string does not fail.
        let _ = write!(text, "{value:12.3} {quantile:2.12} {count:10}");
        if quantile < 1.0 {
            let _ = write!(text, " {:14.2}", 1.0 / (1.0 - quantile));
        }
        text.push('\n');
    }
    let _ = write!(
        text,
        "#[Mean    = {:12.3}, StdDeviation   = {:12.3}]\n\
         #[Max     = {:12.3}, Total count    = {:12}]\n\
         #[Buckets = {:12}, SubBuckets     = {:12}]\n",
        histogram.mean() / NANOSECONDS_PER_UNIT,
        histogram.stdev() / NANOSECONDS_PER_UNIT,
        histogram.max() as f64 / NANOSECONDS_PER_UNIT,
        histogram.len(),
        histogram.buckets(),
        (2 * 10_u32.pow(histogram.sigfig().into())).next_power_of_two(),
    );
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringmain_io::bench_disk::new_histogram;

    #[test]
    fn the_text_is_what_hdrhistogram_s_plotter_reads() {
        let mut histogram = new_histogram();
        for milliseconds in 1..=100 {
            histogram.saturating_record(milliseconds * 1_000_000);
        }
        let text = percentile_text(&histogram);
        let mut lines = text.lines();
        let heading = "       Value     Percentile TotalCount 1/(1-Percentile)";
        assert_eq!(lines.next(), Some(heading));
        assert_eq!(lines.next(), Some(""));
        let first = "       1.000 0.000000000000          1           1.00";
        assert_eq!(lines.next(), Some(first));
        let half = "      50.004 0.500000000000         50           2.00";
        assert!(text.contains(half), "{text}");
        let (rows, comments): (Vec<&str>, Vec<&str>) =
            lines.partition(|line| !line.starts_with('#'));
        let last = rows.last().unwrap().split_whitespace();
        assert_eq!(last.skip(1).collect::<Vec<_>>(), ["1.000000000000", "100"]);
        assert_eq!(comments.len(), 3, "{text}");
        assert!(comments[1].ends_with("Total count    =          100]"));
    }

    #[test]
    fn no_latencies_make_a_text_without_rows() {
        let text = percentile_text(&new_histogram());
        assert!(text.contains("Total count    =            0]"), "{text}");
    }
}
