use super::testing::*;
use super::*;

use std::cell::Cell;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::thread;

#[test]
fn an_executor_gives_its_output_at_join() {
    assert_eq!(run(|| async { 1 + 1 }), 2);
}

#[test]
fn tasks_are_awaited_cancelled_and_detached() {
    run(|| async {
        assert_eq!(spawn_local(async { 3 }).await, 3);
        let endless = spawn_local(std::future::pending::<()>());
        assert_eq!(endless.cancel().await, None);
        let ran = Rc::new(Cell::new(false));
        let flag = ran.clone();
        spawn_local(async move { flag.set(true) }).detach();
        yield_now().await;
        assert!(ran.get());
    });
}

#[test]
fn on_both_backends_a_new_task_runs_at_once_and_woken_ones_in_order() {
    for backend in [backend::current(), IoBackend::Epoll] {
        let order = run_on(backend, || async {
            let order = Rc::new(RefCell::new(String::new()));
            let tasks = ['a', 'b', 'c'].map(|name| {
                let order = order.clone();
                spawn_local(async move {
                    order.borrow_mut().push(name);
                    yield_now().await;
                    order.borrow_mut().push(name);
                })
            });
            order.borrow_mut().push('-');
            let [_first, cancelled, last] = tasks;
            drop(cancelled);
            last.await;
            order.take()
        });
        assert_eq!(order, "abc-ac", "{backend}");
    }
}

/// Without the heartbeat no timer makes up for a lost wakeup.
#[test]
fn on_epoll_no_wakeup_from_another_thread_is_lost() {
    let (done, is_done) = mpsc::channel();
    let file = tempfile::tempfile().unwrap();
    let work = move || async move {
        let (ring, file) = (crate::ring::current().unwrap(), Rc::new(file));
        for number in 0..2_000 {
            assert_eq!(run_blocking(move || number).await, number);
            let files = crate::ring::Files::new(ring.clone(), Default::default());
            assert_eq!(
                files
                    .writev_at(file.clone(), vec![vec![1_u8]], 0)
                    .await
                    .0
                    .unwrap(),
                1
            );
        }
        done.send(()).unwrap();
    };
    let executor = spawn_with(
        settings("woken", 0),
        IoBackend::Epoll,
        false,
        PREEMPT_PERIOD,
        false,
        work,
    );
    is_done.recv_timeout(TEST_TIMEOUT).unwrap();
    executor.and_then(ExecutorHandle::join).unwrap();
}

#[test]
fn a_timeout_gives_the_output_or_the_time() {
    run(|| async {
        assert_eq!(timeout(Duration::from_secs(5), async { 1 }).await, Ok(1));
        let short = Duration::from_millis(5);
        assert_eq!(
            timeout(short, std::future::pending::<()>()).await,
            Err(TimedOut(short))
        );
    });
}

#[test]
fn blocking_work_runs_beside_the_executor() {
    let (inside, outside) = run(|| async {
        let inside = thread::current().id();
        (inside, run_blocking(|| thread::current().id()).await)
    });
    assert_ne!(inside, outside);
}

#[test]
fn a_panic_shows_at_join_with_its_message() {
    let error = spawn(settings("failing", cores()[0]), true, || async {
        panic!("the invariant broke");
    })
    .and_then(ExecutorHandle::<()>::join)
    .expect_err("it panicked");
    assert_eq!(
        error.to_string(),
        "executor `failing` panicked: the invariant broke"
    );
}

#[test]
fn a_core_that_does_not_exist_is_refused() {
    let error = spawn(settings("nowhere", 4_000), true, || async {})
        .and_then(ExecutorHandle::join)
        .expect_err("there is no core 4000");
    assert!(error.to_string().contains("core 4000"), "{error}");
}

#[test]
fn an_idle_executor_uses_next_to_no_processor() {
    let used = run(|| async {
        // Lets the heartbeat detect that the executor is idle.
        sleep(Duration::from_millis(1_500)).await;
        let before = thread_cpu_time();
        sleep(Duration::from_secs(1)).await;
        thread_cpu_time() - before
    });
    assert!(used < Duration::from_millis(50), "{used:?} in a second");
}

#[test]
fn an_executor_that_polls_longer_uses_more_processor() {
    let used = |poll: Duration| {
        let mut polling = settings("polling", cores()[0]);
        polling.poll = poll;
        spawn(polling, true, || async {
            let before = thread_cpu_time();
            for _ in 0..100 {
                yield_to_ring().await;
                sleep(Duration::from_millis(2)).await;
            }
            thread_cpu_time() - before
        })
        .and_then(ExecutorHandle::join)
        .expect("the executor runs")
    };
    // The executor polls for half of each sleep, or hardly at all.
    let (long, short) = (used(Duration::from_millis(1)), used(Duration::ZERO));
    assert!(long > 2 * short, "{long:?} and {short:?}");
}

#[test]
fn the_heartbeat_reports_how_late_it_fires() {
    let (sender, receiver) = std::sync::mpsc::channel();
    let mut reporting = settings("stalled", cores()[0]);
    reporting.on_heartbeat = Some(Box::new(move |beat| {
        let _ = sender.send(beat);
    }));
    spawn(reporting, true, move || async move {
        wait_until("a heartbeat", || receiver.try_recv().is_ok()).await;
        thread::sleep(Duration::from_millis(300)); // a task that blocks its core
        wait_until("a late heartbeat", || {
            receiver
                .try_iter()
                .any(|beat| beat.late_by >= Duration::from_millis(150))
        })
        .await;
    })
    .and_then(ExecutorHandle::join)
    .expect("the executor runs");
}

#[test]
fn a_task_that_stalls_its_executor_is_named_while_it_does_and_after() {
    /// Blocks the whole executor.
    async fn wait_for_the_report(reported: mpsc::Receiver<()>) {
        reported.recv().expect("the watchdog lives");
    }

    let (stalls, reports) = mpsc::channel();
    let (report, reported) = mpsc::channel();
    let mut watched = settings("stalled", cores()[0]);
    watched.on_stall = Some(Box::new(move |stall: Stall| {
        let _ = report.send(());
        let _ = stalls.send(stall);
    }));
    spawn(watched, true, move || async move {
        spawn_local(wait_for_the_report(reported)).await;
        // The watchdog's next check may be late, and find the executor in another task.
        while reports.recv().expect("the executor is watched").is_over {}
        let after = loop {
            match reports.try_recv() {
                Ok(stall) => break stall,
                Err(_) => sleep(Duration::from_millis(10)).await,
            }
        };
        assert!(after.is_over, "{after:?}");
        assert!(after.task.ends_with("::wait_for_the_report"), "{after:?}");
        assert!(after.on_core < after.lasted / 2, "it slept: {after:?}");
    })
    .and_then(ExecutorHandle::join)
    .expect("the executor runs");
}

#[test]
fn the_heartbeat_is_fast_only_while_there_is_work() {
    let start = Instant::now();
    let mut pace = HeartbeatPace::new(start);
    let mut now = start;
    let mut runs = 0;
    let mut advance = |pace: &mut HeartbeatPace, work: u64, span: Duration| {
        let end = now + span;
        let mut last = Duration::ZERO;
        while now < end {
            runs += 1 + work; // the heartbeat's own run is counted too
            last = pace.next_period(now, runs);
            now += last;
        }
        last
    };
    let seconds = Duration::from_secs;
    assert_eq!(
        advance(&mut pace, 0, Duration::from_millis(900)),
        HeartbeatPace::PERIOD_BUSY,
        "just started"
    );
    assert_eq!(
        advance(&mut pace, 0, seconds(3)),
        HeartbeatPace::PERIOD_IDLE,
        "nothing but its own beats"
    );
    assert_eq!(
        advance(&mut pace, 1, seconds(3)),
        HeartbeatPace::PERIOD_IDLE,
        "ten runs a second are housekeeping"
    );
    assert_eq!(
        advance(&mut pace, 50, Duration::from_millis(200)),
        HeartbeatPace::PERIOD_BUSY,
        "work"
    );
    assert_eq!(
        advance(&mut pace, 0, Duration::from_millis(900)),
        HeartbeatPace::PERIOD_BUSY,
        "less than a second after it"
    );
    assert_eq!(
        advance(&mut pace, 0, seconds(2)),
        HeartbeatPace::PERIOD_IDLE,
        "long after it"
    );
}

/// Two executors pass a message back and forth through bounded mailboxes while busy threads compete for their cores.
/// The runtime then parks with runnable tasks, which the short preempt period makes likely. Without the heartbeat
/// (`RINGMAIN_TEST_NO_HEARTBEAT=1`) this hangs within seconds. `RINGMAIN_LONG=1` runs it for a minute.
#[test]
#[ignore = "gate, alone"]
fn a_mailbox_between_cores_survives_contention() {
    let duration = Duration::from_secs(ringmain_base::testing::sized(4, 60));
    let with_heartbeat = std::env::var("RINGMAIN_TEST_NO_HEARTBEAT").is_err();

    let cores = cores();
    let stop = Arc::new(AtomicBool::new(false));
    let busy: Vec<_> = (0..cores.len() + 1)
        .map(|_| {
            let stop = stop.clone();
            thread::spawn(move || {
                while !stop.load(Ordering::Relaxed) {
                    std::hint::spin_loop();
                }
            })
        })
        .collect();

    let rounds = Arc::new(AtomicU64::new(0));
    let (ping, pings) = flume::bounded::<u64>(8);
    let (pong, pongs) = flume::bounded::<u64>(8);
    let preempt = Duration::from_millis(2);
    let echo = spawn_with(
        settings("echo", cores[cores.len() - 1]),
        backend::current(),
        true,
        preempt,
        with_heartbeat,
        move || async move {
            while let Ok(number) = pings.recv_async().await {
                if pong.send_async(number).await.is_err() {
                    break;
                }
            }
        },
    )
    .expect("the executor starts");
    let (counted, done) = (rounds.clone(), stop.clone());
    let caller = spawn_with(
        settings("caller", cores[0]),
        backend::current(),
        true,
        preempt,
        with_heartbeat,
        move || async move {
            let start = Instant::now();
            let mut number = 0;
            while start.elapsed() < duration || number <= 100 {
                ping.send_async(number).await.expect("echo lives");
                assert_eq!(pongs.recv_async().await, Ok(number));
                number += 1;
                counted.store(number, Ordering::Relaxed);
            }
            done.store(true, Ordering::Relaxed);
        },
    )
    .expect("the executor starts");

    // Watch from outside: a hung executor cannot be joined.
    let mut last = (rounds.load(Ordering::Relaxed), Instant::now());
    while !stop.load(Ordering::Relaxed) {
        thread::sleep(Duration::from_millis(50));
        let now = rounds.load(Ordering::Relaxed);
        if now != last.0 {
            last = (now, Instant::now());
        }
        assert!(
            last.1.elapsed() < Duration::from_secs(20),
            "no message arrived for 20 s after {now} rounds"
        );
    }
    caller.join().expect("caller ends");
    echo.join().expect("echo ends");
    for thread in busy {
        thread.join().expect("busy threads end");
    }
}

/// More than glommio's count of a task's wakers can hold.
const MANY_POLLS: usize = 40_000;

#[test]
fn a_blocking_call_can_be_polled_any_number_of_times() {
    let received = run(|| async {
        let (sender, receiver) = mpsc::channel();
        let mut call = Box::pin(run_blocking(move || receiver.recv()));
        for _ in 0..MANY_POLLS {
            assert_eq!(futures_lite::future::poll_once(&mut call).await, None);
        }
        sender.send(7).unwrap();
        call.await
    });
    assert_eq!(received, Ok(7));
}

#[test]
#[ignore = "long"]
fn an_executor_without_io_can_sleep_any_number_of_times() {
    let received = run(|| async {
        let _ring = crate::ring::current().unwrap();
        // While this call is pending, the ring's driver sleeps in glommio at once, as it does when idle for long.
        let (sender, receiver) = mpsc::channel();
        let call = spawn_local(run_blocking(move || receiver.recv()));
        for _ in 0..MANY_POLLS {
            sleep(Duration::from_micros(200)).await;
        }
        sender.send(7).unwrap();
        call.await
    });
    assert_eq!(received, Ok(7));
}
