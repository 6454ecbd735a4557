//! The counters that `bench all` takes from a Ringmain node's `/metrics`. Pure.

use std::collections::BTreeMap;

use super::evidence::Reported;
use ringmain_base::io_class::Resource;

/// Polling up to this fraction of the busy time counts as the runtime's own work; the excess counts as idle.
const WORKING_POLL_MAX: f64 = 0.2;

/// Values by name, without the prefix, and by labels.
#[derive(Debug, Default)]
pub(super) struct Scrape(BTreeMap<String, Vec<(String, f64)>>);

/// Fractions of a shard's time.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct ShardTime {
    pub busy: f64,
    pub idle_polling: f64,
    pub delayed: f64,
}

impl Scrape {
    pub fn parse(text: &str) -> Self {
        fn series(line: &str) -> Option<(&str, &str, f64)> {
            let (key, value) = line.strip_prefix("ringmain_")?.rsplit_once(' ')?;
            let (name, labels) = key.split_once('{').unwrap_or((key, ""));
            let value = value.parse().ok().filter(|it: &f64| it.is_finite())?;
            Some((name, labels, value))
        }
        let mut scrape = Self::default();
        for (name, labels, value) in text.lines().filter_map(series) {
            let all = scrape.0.entry(name.to_owned()).or_default();
            all.push((labels.to_owned(), value));
        }
        scrape
    }

    /// The sum of the series that have all of these labels.
    pub fn sum(&self, name: &str, labels: &[&str]) -> f64 {
        let all = self.0.get(name).into_iter().flatten();
        all.filter(|(has, _)| labels.iter().all(|label| has.contains(label)))
            .map(|(_, value)| value)
            .sum()
    }

    fn grown(&self, now: &Self, name: &str, labels: &[&str]) -> f64 {
        (now.sum(name, labels) - self.sum(name, labels)).max(0.0)
    }

    /// The rates from this scrape until `now`, `seconds` later.
    pub fn until(&self, now: &Self, seconds: f64) -> Reported {
        const PRODUCE: &str = "api=\"Produce\"";
        let rate = |name| self.grown(now, name, &[]) / seconds;
        let requests = self.grown(now, "request_duration_seconds_count", &[PRODUCE]);
        let mean_ms =
            |name, label| self.grown(now, name, &[PRODUCE, label]) * 1e3 / requests.max(1.0);
        let stage_ms = |stage| mean_ms("request_stage_duration_seconds_sum", stage);
        let files = rate("fetched_spliced_bytes_total") + rate("fetched_direct_bytes_total");
        Reported {
            cpu: rate("process_cpu_seconds_total"),
            fsyncs: rate("flushes_total"),
            fetched_memory_megabytes: rate("fetched_memory_bytes_total") / 1e6,
            fetched_file_megabytes: files / 1e6,
            produce_ms: mean_ms("request_duration_seconds_sum", PRODUCE),
            flush_ms: stage_ms("stage=\"flush\""),
            replication_ms: stage_ms("stage=\"replication\""),
            volume_limit: now.volume_limit(),
        }
    }

    /// Returns the limit of the first volume that is a bottleneck. Older releases report none.
    fn volume_limit(&self) -> Option<(Resource, f64)> {
        let bottlenecks = self.0.get("volume_bottleneck")?;
        let (labels, _) = bottlenecks.iter().find(|it| it.1 > 0.0)?;
        let is_named = |it: &Resource| labels.contains(&format!("resource=\"{}\"", it.name()));
        let resource = Resource::ALL.into_iter().find(is_named)?;
        let limit = self.sum("volume_limit_per_second", &[labels.as_str()]);
        (limit > 0.0).then_some((resource, limit))
    }

    /// Returns `None` if the shard has not updated its times since this scrape. It updates them four times a second.
    pub fn shard_time(&self, now: &Self, shard: usize) -> Option<ShardTime> {
        let label = format!("shard=\"{shard}\"");
        let [busy, polling, delayed, parked] = ["busy", "polling", "delayed", "parked"]
            .map(|part| self.grown(now, &format!("{part}_seconds_total"), &[&label]));
        let all = busy + polling + delayed + parked;
        let working = polling.min(busy * WORKING_POLL_MAX);
        (all > 0.0).then(|| ShardTime {
            busy: (busy + working) / all,
            idle_polling: (polling - working) / all,
            delayed: delayed / all,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_and_shares_come_from_two_scrapes() {
        let before = Scrape::parse("ringmain_flushes_total{shard=\"1\",core=\"4\"} 10\nnonsense\n");
        let now = Scrape::parse(
            r#"# HELP ringmain_flushes_total 3
ringmain_flushes_total{shard="1",core="4"} 110
ringmain_flushes_total{shard="10",core="5"} 100
ringmain_process_cpu_seconds_total NaN
ringmain_busy_seconds_total{shard="1",core="4"} 25
ringmain_polling_seconds_total{shard="1",core="4"} 75
ringmain_parked_seconds_total{shard="10",core="5"} 900
ringmain_request_duration_seconds_count{api="Produce"} 4
ringmain_request_duration_seconds_sum{api="Produce"} 2
ringmain_request_duration_seconds_sum{api="Fetch"} 50
ringmain_request_stage_duration_seconds_sum{api="Produce",stage="flush"} 1
ringmain_volume_limit_per_second{dir="/a",resource="operations"} 16000
ringmain_volume_limit_per_second{dir="/b",resource="bytes"} 125000000
ringmain_volume_limit_per_second{dir="/b",resource="operations"} 3000
ringmain_volume_bottleneck{dir="/a",resource="operations"} 0
ringmain_volume_bottleneck{dir="/b",resource="bytes"} 0
ringmain_volume_bottleneck{dir="/b",resource="operations"} 1
"#,
        );
        let expected = Reported {
            fsyncs: 100.0,
            produce_ms: 500.0,
            flush_ms: 250.0,
            volume_limit: Some((Resource::Operations, 3000.0)),
            ..Reported::default()
        };
        assert_eq!(before.until(&now, 2.0), expected);
        let polling = before.shard_time(&now, 1).unwrap();
        assert_eq!((polling.busy, polling.idle_polling), (0.3, 0.7));
        assert_eq!(before.shard_time(&now, 0), None);
    }
}
