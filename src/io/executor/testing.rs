//! Executors for tests.

use std::path::PathBuf;

use super::*;

/// Longer than anything takes on a loaded machine.
pub(crate) const TEST_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) fn settings(name: &str, core: usize) -> ExecutorSettings {
    ExecutorSettings {
        name: name.to_owned(),
        core,
        ..ExecutorSettings::default()
    }
}

/// The cores that this process may use.
pub(super) fn cores() -> Vec<usize> {
    core_affinity::get_core_ids()
        .expect("the affinity mask is readable")
        .into_iter()
        .map(|core| core.id)
        .collect()
}

/// Runs `make` on an executor and returns its output.
pub(crate) fn run<F, T>(make: impl FnOnce() -> F + Send + 'static) -> T
where
    F: Future<Output = T> + 'static,
    T: Send + 'static,
{
    run_on(backend::current(), make)
}

pub(crate) fn run_on<F, T>(backend: IoBackend, make: impl FnOnce() -> F + Send + 'static) -> T
where
    F: Future<Output = T> + 'static,
    T: Send + 'static,
{
    spawn_with(
        settings("test", cores()[0]),
        backend,
        true,
        PREEMPT_PERIOD,
        true,
        make,
    )
    .and_then(ExecutorHandle::join)
    .expect("the executor runs")
}

/// Runs `test` on an executor, with a new directory that has a file `probe`.
pub fn on_an_executor<F: Future<Output = ()> + 'static>(
    test: impl FnOnce(PathBuf) -> F + Send + 'static,
) {
    let dir = crate::test_dir();
    let path = dir.path().to_owned();
    std::fs::write(path.join("probe"), [1u8; 4096]).unwrap();
    run(move || test(path));
}

/// Lets the executor's other tasks run until `condition` holds.
pub async fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    let end = Instant::now() + TEST_TIMEOUT;
    while !condition() {
        assert!(Instant::now() < end, "{what}: not within {TEST_TIMEOUT:?}");
        sleep(Duration::from_millis(5)).await;
    }
}
