use super::*;

const PART_BYTES: usize = 1 << 20;
const TICK: Duration = Duration::from_millis(100);
const USUAL_FLUSH: Duration = Duration::from_micros(200);

/// A reader that takes all it may, beside a writer that flushes 1,000 times a second, on a device that
/// does nothing more in a tick once so many bytes were read or written in it.
struct Scene {
    now: Instant,
    pace: Pace,
    reads_at: Instant,
    device_bytes_per_tick: usize,
    /// What somebody else writes without flushing.
    written_bytes_per_tick: usize,
}

impl Scene {
    fn new(device_bytes_per_tick: usize, written_bytes_per_tick: usize) -> Self {
        let now = Instant::now();
        Self {
            now,
            pace: Pace::new(now),
            reads_at: now,
            device_bytes_per_tick,
            written_bytes_per_tick,
        }
    }

    /// Returns how many bytes the reader got, and in how many ticks writes waited.
    fn run(&mut self, seconds: u32) -> (usize, usize) {
        let (mut read_bytes, mut late_ticks) = (0, 0);
        for _ in 0..seconds * 10 {
            let end = self.now + TICK;
            self.pace.written(self.now, self.written_bytes_per_tick);
            let mut left = self.device_bytes_per_tick - self.written_bytes_per_tick;
            self.reads_at = self.reads_at.max(self.now);
            while self.now < end {
                while self.reads_at <= self.now && left >= PART_BYTES {
                    left -= PART_BYTES;
                    read_bytes += PART_BYTES;
                    // A part takes the device a moment.
                    self.reads_at += self.pace.read(self.reads_at, PART_BYTES) + USUAL_FLUSH;
                }
                let is_used_up = left < PART_BYTES;
                let took = if is_used_up {
                    end - self.now
                } else {
                    USUAL_FLUSH
                };
                late_ticks += usize::from(is_used_up);
                self.now += took.max(Duration::from_millis(1));
                self.pace.flushed(self.now, took);
            }
        }
        (read_bytes, late_ticks)
    }
}

#[test]
fn beside_flushed_writes_a_reader_stays_below_the_devices_limit() {
    for megabytes_per_second in [200, 1_000, 5_000] {
        let mut scene = Scene::new(megabytes_per_second * 100_000, 0);
        scene.run(60);
        let (read_bytes, late_ticks) = scene.run(60);
        let share = read_bytes / 60 / (megabytes_per_second * 10_000);
        assert!(
            (60..95).contains(&share),
            "{megabytes_per_second} MB/s: {share} %"
        );
        assert!(
            late_ticks < 60,
            "{megabytes_per_second} MB/s: writes waited in {late_ticks} of 600 ticks"
        );
    }
}

#[test]
fn beside_somebody_who_writes_more_a_reader_keeps_what_is_left() {
    let mut scene = Scene::new(100_000_000, 60_000_000);
    scene.run(60);
    let (read_bytes, _) = scene.run(60);
    assert!(read_bytes / 60 > 380_000_000, "{read_bytes} bytes in 60 s");
}

#[test]
fn nobody_waits_without_flushed_writes() {
    let now = Instant::now();
    let mut pace = Pace::new(now);
    let delay = |pace: &mut Pace, ms| pace.read(now + Duration::from_millis(ms), 100 * PART_BYTES);
    assert_eq!(delay(&mut pace, 0), Duration::ZERO);
    assert_eq!(delay(&mut pace, 1), Duration::ZERO);
    pace.flushed(now + Duration::from_millis(2), USUAL_FLUSH);
    assert_eq!(delay(&mut pace, 3), Duration::ZERO, "the first one begins");
    assert!(delay(&mut pace, 4) > Duration::from_millis(100));
    let small = pace.read(now + Duration::from_millis(5), 4096);
    assert_eq!(small, Duration::ZERO);
    assert_eq!(delay(&mut pace, 10_000), Duration::ZERO);
}

#[test]
fn neither_one_pause_nor_a_slow_disk_is_the_readers_fault() {
    let mut now = Instant::now();
    let mut pace = Pace::new(now);
    for usual_ms in [1, 10] {
        pace.flushes = 0;
        let before = pace.bytes_per_second;
        for write in 0..1_000 {
            let pause = if write % 400 == 399 { 100 } else { 0 };
            // A rotating disk's waits differ.
            let took = Duration::from_millis(usual_ms + write % 2 * usual_ms / 2 + pause);
            now += took;
            pace.read(now, PART_BYTES);
            pace.flushed(now, took);
        }
        assert!(pace.bytes_per_second >= before, "{usual_ms} ms");
    }
}

#[test]
fn flushes_throttle_only_the_reads_of_their_own_disk() {
    let disks = [(); 2].map(|()| Device::new(Duration::from_secs(30)));
    let [busy, other] = disks.each_ref().map(|it| DiskPace::of(Some(it)));
    busy.flushed(4096, Duration::from_millis(1));
    let second_read_waits = |pace: &mut Pace, now| {
        let now = pace.last_flush.unwrap_or(now);
        pace.read(now, 1 << 20);
        !pace.read(now, 1 << 20).is_zero()
    };
    assert_eq!(busy.tell(second_read_waits), Some(true));
    assert_eq!(other.tell(second_read_waits), Some(false));
}

#[test]
fn reads_shrink_with_the_rate_and_only_beside_small_writes() {
    let now = Instant::now();
    let mut pace = Pace::new(now);
    pace.flushed(now, USUAL_FLUSH);
    for (rate, kib) in [
        (RATE_AT_FIRST, None),
        (300e6, Some(512)),
        (RATE_MIN, Some(128)),
    ] {
        pace.bytes_per_second = rate;
        assert_eq!(pace.burst_bytes(now).map(|it| it >> 10), kib, "{rate}");
    }
    assert_eq!(pace.burst_bytes(now + 2 * WINDOW), None);
}
