//! Starts and joins the thread of an executor, on either backend.

use std::any::Any;
use std::future::poll_fn;
use std::task::{Poll, Waker};
use std::time::Duration;
use std::{io, thread};

use glommio::{BuilderErrorKind, GlommioError, Latency, LocalExecutorBuilder, Placement, Shares};

use super::{ExecutorError, LocalFuture, epoll};
use crate::{features, memlock};
use ringmain_config::io::IoBackend;

/// The time slice of an executor's first task, which registers it with the watchdog. Until that task has run, nothing
/// would end a premature park. Only a thread that is descheduled for this long could get one.
const FIRST_PREEMPT_PERIOD: Duration = Duration::from_secs(10);

/// How long glommio polls before it parks; each of its parks costs several system calls.
const SPIN_BEFORE_PARK: Duration = Duration::from_micros(10);

/// Called in the first task, with that task's waker. Returns the executor's work.
pub(super) type Main = Box<dyn FnOnce(Waker) -> LocalFuture<()> + Send>;

pub(super) enum ExecutorThread {
    Glommio(glommio::ExecutorJoinHandle<io::Result<()>>),
    Epoll(thread::JoinHandle<io::Result<()>>),
}

impl ExecutorThread {
    /// Pins the thread to `core`, if one is given and the system allows CPU affinity.
    pub fn start(
        backend: IoBackend,
        name: &str,
        core: Option<usize>,
        preempt_period: Duration,
        main: Main,
    ) -> Result<Self, String> {
        let core = core.filter(|_| features::has_affinity());
        match backend {
            IoBackend::IoUring => {
                Self::on_glommio(name, core, preempt_period, main).map_err(|it| it.to_string())
            }
            IoBackend::Epoll => {
                Self::on_epoll(name, core, preempt_period, main).map_err(|it| it.to_string())
            }
        }
    }

    fn on_glommio(
        name: &str,
        core: Option<usize>,
        preempt_period: Duration,
        main: Main,
    ) -> glommio::Result<Self, ()> {
        // glommio looks the core up in sysfs, which a sandbox may hide.
        let topology =
            || glommio::CpuSet::online().inspect_err(|it| features::AFFINITY.note_refusal(it));
        let placement = core
            .filter(|_| topology().is_ok())
            .map_or(Placement::Unbound, Placement::Fixed);
        let (starting, started) = flume::bounded::<()>(0);
        let thread = LocalExecutorBuilder::new(placement)
            .name(name)
            .io_memory(memlock::RUNTIME_BUFFER_BYTES)
            .ring_depth(memlock::RUNTIME_RING_ENTRIES as usize)
            .preempt_timer(FIRST_PREEMPT_PERIOD)
            .spin_before_park(SPIN_BEFORE_PARK)
            .spawn(move || async move {
                if memlock::may_charge_rings() {
                    memlock::unregister_runtime_buffers();
                }
                drop(starting);
                let work = main(own_waker().await);
                // Tasks inherit the queue of the task that starts them.
                let queue = glommio::executor().create_task_queue(
                    Shares::default(),
                    Latency::Matters(preempt_period),
                    "work",
                );
                glommio::spawn_local_into(work, queue)?.await;
                Ok(())
            })?;
        // Executors start one at a time, so that only one has its buffers locked.
        let _ = started.recv();
        Ok(Self::Glommio(thread))
    }

    fn on_epoll(
        name: &str,
        core: Option<usize>,
        preempt_period: Duration,
        main: Main,
    ) -> io::Result<Self> {
        let (pinning, refusal) = flume::bounded(1);
        let thread = thread::Builder::new()
            .name(name.to_owned())
            .spawn(move || {
                if let Some(Err(error)) = core.map(|core| features::confine_to(&[core])) {
                    let _ = pinning.send(error);
                    return Ok(());
                }
                drop(pinning);
                epoll::run(
                    preempt_period,
                    Box::pin(async { main(own_waker().await).await }),
                )
            })?;
        refusal.recv().map_or(Ok(Self::Epoll(thread)), Err)
    }

    pub fn join(self, name: &str) -> Result<(), ExecutorError> {
        let ended = match self {
            Self::Epoll(thread) => thread.join(),
            Self::Glommio(thread) => thread.join().or_else(|error| match error {
                GlommioError::BuilderError(BuilderErrorKind::ThreadPanic(payload)) => Err(payload),
                GlommioError::IoError(error) => Ok(Err(memlock::explain(error))),
                other => Ok(Err(io::Error::other(other.to_string()))),
            }),
        };
        let name = name.to_owned();
        match ended {
            Ok(Ok(())) => Ok(()),
            Ok(Err(error)) => Err(ExecutorError::Failed {
                name,
                reason: error.to_string(),
            }),
            Err(payload) => Err(ExecutorError::Panicked {
                name,
                reason: panic_message(&*payload).to_owned(),
            }),
        }
    }
}

async fn own_waker() -> Waker {
    poll_fn(|context| Poll::Ready(context.waker().clone())).await
}

fn panic_message(payload: &dyn Any) -> &str {
    let formatted = payload.downcast_ref::<String>().map(String::as_str);
    formatted
        .or(payload.downcast_ref().copied())
        .unwrap_or("no message")
}
