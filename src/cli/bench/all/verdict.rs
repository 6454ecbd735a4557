//! Names a load's bottleneck. Pure.
//!
//! | In this order | Why |
//! |---|---|
//! | The broker throttled the client | The load then reaches no other limit |
//! | A disk, the network or a CPU quota at 90 % | No faster core would help |
//! | A core of a broker or of the generator at 90 % | |
//! | A volume limit that a node reports it has reached | The node stays below that limit, at 80 % of the operations |
//! | A disk, the network or a CPU quota at 80 %, or beyond its measured limit | Limits are measured under ideal loads |
//! | A core that other programs saturate | They do so whatever the bottleneck is |
//! | Where the requests of the heaviest step waited | A limit may be unknown, or lower for the broker than measured |
//! | A disk that was always busy | Alone it proves little: group commit keeps a disk busy at any load |
//! | The limit with the highest utilisation, from 60 % | |

use super::evidence::{Kind, Reported, Setup, Usage};
use super::shares::{
    BYTES_NEXT_STEP, Finding, IOPS_NEXT_STEP, LINK_NEXT_STEP, disk_next_step, findings,
};
use super::words::{figure, nodes};
use crate::bench::results::{Bound, Share, Verdict};
use ringmain_base::io_class::Resource;
use ringmain_base::text::percent;
use ringmain_loadgen::limit::{SHARE_MAX, share_warning};

#[cfg(test)]
mod tests;

const FULL: f64 = 0.9;
const NEARLY_FULL: f64 = 0.8;
const NEAREST_MIN: f64 = 0.6;

/// From this fraction of a disk's limit on, Ringmain may delay its commits to stay below the limit.
const PACED_MIN: f64 = 0.7;

/// Catch-up reads count as disk reads if at least this fraction came from disk.
const FROM_DISK_MIN: f64 = 0.8;

/// Consumers keep up if they read at least this fraction of what is produced meanwhile.
const CONSUMED_MIN: f64 = 0.9;

/// One load after its search.
#[derive(Debug, Clone, Copy)]
pub(super) struct Case<'a> {
    pub setup: &'a Setup,
    pub kind: Kind,
    /// The median sample of the best step.
    pub best: &'a Usage,
    /// The last step of the ramp, which has the longest queue in front of the bottleneck.
    pub heaviest: &'a Usage,
    /// The ramp ended before throughput stopped rising.
    pub is_rising: bool,
    /// The MB/s of tail reads, if they were measured.
    pub tail_megabytes: Option<f64>,
}

#[derive(Debug)]
pub(super) struct Judgement {
    pub shares: Vec<Share>,
    pub verdict: Verdict,
    pub warnings: Vec<String>,
}

pub(super) fn judge(case: &Case<'_>) -> Judgement {
    let found = findings(case.setup, case.kind, case.best, case.best);
    let heavier = findings(case.setup, case.kind, case.heaviest, case.best);
    let at_heaviest = |finding: &Finding| Verdict {
        text: format!(
            "{} That was at the heaviest load, which gave no more throughput.",
            finding.verdict.text
        ),
        ..finding.verdict.clone()
    };
    let volume = case.by_volume();
    let fullest = full(&found).filter(|it| volume.is_none() || it.share.share >= FULL);
    let verdict = (case.throttled())
        .or_else(|| fullest.map(|it| with_runner_up(it, &found)))
        .or(volume)
        .or_else(|| full(&heavier).map(at_heaviest))
        .or_else(|| crowded(&found))
        .or_else(|| {
            let waited = case.by_waiting().or_else(|| case.by_busy_disk());
            waited.map(|it| with_disk_use(it, &found))
        })
        .or_else(|| nearest(&found))
        .unwrap_or_else(|| case.unknown());
    let shares: Vec<Share> = found.into_iter().map(|it| it.share).collect();
    let unsure = |it: &Share| Some(format!("For {}, {}.", it.label, share_warning(it.share)?));
    let mut warnings: Vec<String> = shares.iter().filter_map(unsure).collect();
    warnings.extend(case.cache_warning());
    warnings.extend(case.lag_warning());
    warnings.extend(case.disk_warnings());
    Judgement {
        shares,
        verdict,
        warnings,
    }
}

fn highest(found: &[Finding], filter: impl Fn(&Finding, f64) -> bool) -> Option<&Finding> {
    let kept = found.iter().filter(|it| filter(it, it.share.share));
    // On a tie, the first wins, so a broker takes precedence over the generator.
    kept.min_by(|a, b| b.share.share.total_cmp(&a.share.share))
}

fn is_crowded(finding: &Finding) -> bool {
    finding.verdict.bound == Bound::OtherPrograms
}

fn full(found: &[Finding]) -> Option<&Finding> {
    highest(found, |it, share| {
        it.is_fixed && (FULL..=SHARE_MAX).contains(&share)
    })
    .or_else(|| {
        highest(found, |it, share| {
            !it.is_fixed && !is_crowded(it) && share >= FULL && !is_under_quota(it, found)
        })
    })
    .or_else(|| highest(found, |it, share| it.is_fixed && share >= NEARLY_FULL))
}

/// Threads that have exhausted their CPU quota show the same delay as threads that wait for a busy core.
fn is_under_quota(finding: &Finding, found: &[Finding]) -> bool {
    let resource = finding.share.resource;
    highest(found, |it, share| {
        it.is_fixed && it.share.resource == resource && share >= NEARLY_FULL
    })
    .is_some()
}

fn crowded(found: &[Finding]) -> Option<Verdict> {
    Some(
        highest(found, |it, share| is_crowded(it) && share >= FULL)?
            .verdict
            .clone(),
    )
}

/// Adds the next-closest limit to the verdict, since raising the first helps little if another is close.
fn with_runner_up(first: &Finding, found: &[Finding]) -> Verdict {
    let mut verdict = first.verdict.clone();
    let is_next = |it: &Finding, share| {
        let is_other =
            it.share.resource != first.share.resource && it.verdict.bound != verdict.bound;
        is_other && !is_crowded(it) && share >= NEARLY_FULL
    };
    if let Some(Finding { share, .. }) = highest(found, is_next) {
        verdict.text += &format!(
            " Also near its limit: {}, at {}.",
            share.label,
            percent(share.share)
        );
    }
    verdict
}

/// Refines a disk verdict. If the disk is near a limit, names that limit. If most of its capacity is unused, requests
/// wait for its latency, which another disk would not shorten.
fn with_disk_use(mut verdict: Verdict, found: &[Finding]) -> Verdict {
    let fullest = highest(found, |it, _| it.share.resource == Bound::Disk);
    if let Some(near) = fullest
        && verdict.bound == Bound::Disk
        && near.share.share >= PACED_MIN
    {
        return Verdict {
            text: format!("{} {}", near.verdict.text, verdict.text),
            ..near.verdict.clone()
        };
    }
    if let Some(Finding { share, .. }) = fullest
        && verdict.bound == Bound::Disk
        && share.share < NEAREST_MIN
    {
        verdict.text += &format!(
            " No disk was above {} of a limit, so the wait is its latency.",
            percent(share.share)
        );
        "Keep more requests in flight (more partitions and clients, or larger batches), or use a disk with a lower latency."
            .clone_into(&mut verdict.next_step);
    }
    verdict
}

fn nearest(found: &[Finding]) -> Option<Verdict> {
    let mut verdict = highest(found, |_, share| share >= NEAREST_MIN)?
        .verdict
        .clone();
    verdict.label += " (probably)";
    verdict.text += " Nothing was quite full, and this came nearest.";
    Some(verdict)
}

impl Case<'_> {
    fn throttled(&self) -> Option<Verdict> {
        (self.best.is_throttled || self.heaviest.is_throttled).then(|| {
            let text = "The broker throttled the generator under a client quota, so the hardware was not tested.";
            let next_step = "Run as a user without a quota; `ringmain quota list` shows them.";
            Verdict::new(Bound::Quota, "client quota", text.to_owned(), next_step)
        })
    }

    /// A node reports only write limits. During reads, only its write-back could reach them.
    fn by_volume(&self) -> Option<Verdict> {
        let mut all = self.setup.nodes.iter().zip(&self.best.nodes);
        let (id, (resource, limit)) = all
            .find_map(|(node, used)| Some((node.id, used.reported.as_ref()?.volume_limit?)))
            .filter(|_| self.kind.is_produce())?;
        let (label, limit, unit, next_step) = match resource {
            Resource::Bytes => ("disk writes", limit / 1e6, "MB/s", BYTES_NEXT_STEP),
            Resource::Operations => ("disk IOPS", limit, "IOPS", IOPS_NEXT_STEP),
        };
        let text = format!(
            "Node {id} reports that its volume is at or near its limit of {} {unit}.",
            figure(limit)
        );
        Some(Verdict::new(Bound::Disk, label, text, next_step))
    }

    /// The nodes whose CPU use is unknown.
    fn unseen_nodes(&self) -> Vec<i32> {
        let nodes = self.setup.nodes.iter().zip(&self.heaviest.nodes);
        let unseen = nodes.filter(|(_, used)| used.process.is_none() && used.shards.is_empty());
        unseen.map(|(node, _)| node.id).collect()
    }

    fn by_waiting(&self) -> Option<Verdict> {
        if self.is_rising && self.kind.is_produce() || !self.unseen_nodes().is_empty() {
            return None;
        }
        match self.kind {
            Kind::Tail => (!self.is_rising)
                .then(|| self.by_link("The records came from memory, and no core was full"))?,
            Kind::CatchUp => {
                let tail = self.tail_megabytes?;
                if self.best.megabytes >= NEARLY_FULL * tail {
                    return self.by_link("Reads from the disk were as fast as those from memory, and no core was full");
                }
                // A disk that can be measured is judged by its counters.
                self.setup.disks.is_empty().then(|| {
                    let text = format!(
                        "No core was full, and the same connections read {} MB/s from memory.",
                        figure(tail)
                    );
                    Verdict::new(Bound::Disk, "disk reads", text, disk_next_step(self.kind))
                })
            }
            _ => self.by_produce_stages(),
        }
    }

    fn by_produce_stages(&self) -> Option<Verdict> {
        let latency = self.heaviest.mean_latency_ms;
        let all = self.setup.nodes.iter().zip(&self.heaviest.nodes);
        let all: Vec<(i32, &Reported)> = all
            .map(|(node, used)| Some((node.id, used.reported.as_ref()?)))
            .collect::<Option<_>>()?;
        let longest = |of: fn(&Reported) -> f64| {
            let times = all.iter().map(|(id, reported)| (*id, of(reported)));
            times.max_by(|a, b| a.1.total_cmp(&b.1))
        };
        let waited = |ms: f64| {
            format!(
                "No core was full, and at the heaviest load a request spent {} of its {} ms",
                figure(ms.min(latency)),
                figure(latency)
            )
        };
        let (id, flush) = longest(|it| it.flush_ms)?;
        // Followers wait for their disks after the leader does, so each node accounts for only part of the latency.
        if flush > 0.25 * latency {
            let text = format!(
                "{} waiting for the disk of node {id} to write and fsync it.",
                waited(flush)
            );
            return Some(Verdict::new(
                Bound::Disk,
                "disk (fsync time)",
                text,
                disk_next_step(self.kind),
            ));
        }
        let (_, replication) = longest(|it| it.replication_ms)?;
        if replication > 0.5 * latency {
            return self.by_link(&format!(
                "{} waiting for followers, whose disks kept up",
                waited(replication)
            ));
        }
        // The time is 0 if no node has reported a Produce request.
        let (_, inside) = longest(|it| it.produce_ms).filter(|it| it.1 > 0.0)?;
        let outside = latency - inside;
        (outside > 0.6 * latency)
            .then(|| self.by_link(&format!("{} on its way to the broker", waited(outside))))?
    }

    fn by_link(&self, evidence: &str) -> Option<Verdict> {
        let text = format!("{evidence}. That leaves the network between the hosts.");
        let next_step = match self.setup.is_link_measured {
            true => LINK_NEXT_STEP.to_owned(),
            false => format!(
                "Confirm it: run `ringmain bench net --serve` on the broker's host, and give --net. {LINK_NEXT_STEP}"
            ),
        };
        (!self.setup.is_all_loopback())
            .then(|| Verdict::new(Bound::Link, "network link", text, &next_step))
    }

    fn by_busy_disk(&self) -> Option<Verdict> {
        let disks = self.setup.disks.iter().zip(&self.heaviest.disks);
        let (disk, busy) = disks
            .filter_map(|(disk, used)| Some((disk, used.busy?)))
            .max_by(|a, b| a.1.total_cmp(&b.1))
            .filter(|(_, busy)| *busy >= NEARLY_FULL && self.kind != Kind::Tail)?;
        let text = format!(
            "Disk {} was busy for {} of the time, and no core was full. It does less with this mix of operations than at its best.",
            disk.device.as_ref().unwrap_or(&disk.path),
            percent(busy.min(1.0))
        );
        Some(Verdict::new(
            Bound::Disk,
            "disk (always busy)",
            text,
            disk_next_step(self.kind),
        ))
    }

    fn unknown(&self) -> Verdict {
        let unseen = self.unseen_nodes();
        let (text, next_step) = if !unseen.is_empty() {
            let text = format!(
                "Nothing that can be measured from here was full. The cores and disks of {} are unknown.",
                nodes(&unseen)
            );
            let next_step = match self.setup.nodes.iter().any(|it| it.is_ringmain) {
                true => {
                    "Give each node's admin address with --admin, or run this on the broker's host."
                }
                false => {
                    "Run this on the broker's host as root or the broker's user, or watch `top` and `iostat -x 1` there meanwhile."
                }
            };
            (text, next_step)
        } else if self.is_rising {
            let text = "Throughput still rose at the highest load that these partitions take, and nothing was full.";
            (
                text.to_owned(),
                "Run again with more --partitions, and from several hosts at once if that is not enough.",
            )
        } else {
            let text = "Throughput stopped rising with no core, disk or link near its limit, so requests wait for something else: \
                        a lock, a thread pool, or a limit of the hypervisor.";
            (
                text.to_owned(),
                "Run again with more --partitions, and compare the broker's request times by stage in its metrics.",
            )
        };
        Verdict::new(Bound::Unknown, "unknown", text, next_step)
    }

    /// Returns a warning if catch-up reads came from a cache rather than from the disk.
    fn cache_warning(&self) -> Option<String> {
        if self.kind != Kind::CatchUp {
            return None;
        }
        let reports = || self.best.nodes.iter().filter_map(|it| it.reported.as_ref());
        let memory: f64 = reports().map(|it| it.fetched_memory_megabytes).sum();
        let files: f64 = reports().map(|it| it.fetched_file_megabytes).sum();
        let has_disk = |id: &i32| self.setup.disks.iter().any(|it| it.nodes.contains(id));
        let (measured, others): (Vec<_>, Vec<_>) =
            self.setup.nodes.iter().partition(|it| has_disk(&it.id));
        let expected = self.best.megabytes * measured.iter().map(|it| it.leader_share).sum::<f64>();
        let read: Option<f64> = self.best.disks.iter().map(|it| it.read_megabytes).sum();
        let caches = [
            (
                Some(files / (files + memory)),
                "the broker's tail cache. Give more --bytes, or lower ringmain.tail.cache.bytes.",
            ),
            (
                read.map(|read| read / expected),
                "the page cache. Give more --bytes, so that less is read ahead of the measurement. To drop the topic's \
                 pages, this command must be able to read the broker's data directories.",
            ),
        ];
        for (part, cache) in caches {
            if let Some(part) = part.filter(|it| *it < FROM_DISK_MIN) {
                return Some(format!(
                    "Only {} of these reads came from the disk, and the rest from {cache}",
                    percent(part)
                ));
            }
        }
        let warning = if read.is_none() || others.iter().any(|it| !it.is_ringmain) {
            "These reads may have come from the broker's page cache, which cannot be dropped or checked from here. \
             Run this on the broker's host, or give --bytes beyond its memory."
        } else if others.is_empty() {
            return None;
        } else if reports().count() < self.setup.nodes.len() {
            "These reads may have come from the broker's tail cache, whose size and use cannot be seen from here. \
             Give each node's admin address with --admin."
        } else {
            "These reads came from the broker's files, after a pause in which it drops their pages. To confirm that the \
             disk delivered them, run this on the broker's host as root or the broker's user."
        };
        Some(warning.to_owned())
    }

    fn lag_warning(&self) -> Option<String> {
        let part = self.best.consumed_megabytes? / self.best.megabytes;
        (part < CONSUMED_MIN).then(|| {
            format!(
                "The consumers fell behind: they read {} of what was produced, and only that counts as throughput.",
                percent(part)
            )
        })
    }

    fn disk_warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        let disks = self.setup.disks.iter().zip(&self.best.disks);
        for (disk, used) in disks.filter(|_| self.kind.is_produce()) {
            let name = disk.device.as_ref().unwrap_or(&disk.path);
            let stored = self.best.megabytes * self.setup.copies_on(disk);
            let Some(written) = used.write_megabytes else {
                continue;
            };
            if written < 0.5 * stored {
                warnings.push(format!(
                    "The broker acknowledged {} MB/s for disk {name}, which wrote {} MB/s. The rest was only in memory, \
                     so this rate may not last; measure for longer with --seconds.",
                    figure(stored),
                    figure(written)
                ));
            }
            let others = used.broker_write_megabytes.map_or(0.0, |own| written - own);
            if disk
                .steady_write_limit()
                .is_some_and(|limit| others > 0.25 * limit)
            {
                warnings.push(format!(
                    "Other programs wrote {} MB/s to disk {name} meanwhile.",
                    figure(others)
                ));
            }
        }
        warnings
    }
}
