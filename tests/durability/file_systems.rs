//! File systems that are slow, or that ignore a flag.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};

use crate::support::batch::Batch;
use crate::support::skip::{self, current_test};
use crate::support::{Settings, calls, lacks_own_process, temp_dir, wait_until};

/// The traced program keeps its process id.
const STRACE: [&str; 5] = ["strace", "-D", "-f", "-qq", "--seccomp-bpf"];

fn lacks(programs: &[&str]) -> bool {
    let runs = |it: &&str| Command::new(it).arg("-V").output().is_ok();
    let can_run = rustix::process::geteuid().is_root() && programs.iter().all(runs);
    if !can_run {
        skip::unsupported(&current_test(), &format!("it needs root and {programs:?}"));
    }
    !can_run || lacks_own_process(&current_test())
}

/// A FUSE mount with direct I/O, whose server's fsyncs are traced.
struct Bindfs {
    server: Child,
    mount: PathBuf,
    trace: PathBuf,
}

impl Bindfs {
    fn mount(home: &Path) -> Self {
        let [source, mount, trace] = ["source", "mount", "trace"].map(|it| home.join(it));
        fs::create_dir_all(source.join("data")).unwrap();
        fs::create_dir(&mount).unwrap();
        let mut command = Command::new(STRACE[0]);
        command
            .args(&STRACE[1..])
            .args(["--trace=fsync,fdatasync", "-o"])
            .arg(&trace);
        command
            .args(["bindfs", "-f", "-o", "direct_io"])
            .args([&source, &mount]);
        let server = command.spawn().unwrap();
        let this = Self {
            server,
            mount,
            trace,
        };
        wait_until("the mount", || this.mount.join("data").exists());
        this
    }

    fn fsyncs(&self) -> usize {
        fs::read_to_string(&self.trace)
            .unwrap()
            .matches("sync(")
            .count()
    }
}

impl Drop for Bindfs {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(&self.mount).status();
        let _ = self.server.kill();
        let _ = self.server.wait();
    }
}

#[test]
#[ignore = "gate"]
fn on_fuse_each_acknowledgement_follows_an_fsync() {
    if lacks(&["strace", "bindfs"]) {
        return;
    }
    let home = temp_dir();
    let fuse = Bindfs::mount(home.path());
    for backend in ["auto", "epoll"] {
        let config =
            format!("ringmain.io.backend = '{backend}'\nringmain.commit.log.bytes = 4194304");
        let settings = Settings::default().config(&config);
        let broker = settings.data_dir(&fuse.mount.join("data")).start();
        let mut wire = broker.wire();
        calls::create_topic(&mut wire, backend, 1);
        for bytes in [10; 20].into_iter().chain([300_000; 3]) {
            let before = fuse.fsyncs();
            calls::produce_ok(&mut wire, backend, 0, Batch::sized(1, bytes).build());
            assert!(fuse.fsyncs() > before, "{backend}, {bytes} bytes");
        }
    }
}

#[test]
#[ignore = "gate"]
fn a_disk_does_not_fail_because_many_slow_deletions_exceed_its_timeout() {
    if lacks(&["strace"]) {
        return;
    }
    let delay = [
        "-o/dev/null",
        "--trace=/^unlink",
        "--inject=/^unlink:delay_enter=100ms",
    ];
    let mut broker = Settings::default()
        .config("ringmain.log.dir.io.timeout.ms = 10000\nlog.segment.delete.delay.ms = 0")
        .disks(&["a", "b"])
        .wrapper(&[&STRACE[..], &delay].concat())
        .start();
    let folders = || {
        let disks = ["a", "b"].map(|it| fs::read_dir(broker.data_dir().join(it)).unwrap());
        let entries = disks.into_iter().flatten().map(Result::unwrap);
        entries.filter(|it| it.file_name().to_string_lossy().starts_with("old-"))
    };
    let mut wire = broker.wire();
    calls::create_topic(&mut wire, "old", 2);
    calls::create_topic(&mut wire, "new", 2);
    assert_eq!(folders().count(), 2);
    for folder in folders() {
        (1..=120)
            .for_each(|it| fs::write(folder.path().join(format!("{it:020}.index")), "").unwrap());
    }
    calls::delete_topic(&mut wire, "old");
    wait_until("the deletion", || folders().count() == 0);
    for partition in 0..2 {
        calls::produce_ok(&mut wire, "new", partition, Batch::of(&["a"]).build());
    }
    let log = broker.stop_and_read_log();
    assert!(!log.contains("has not responded"), "{log}");
}
