//! Tasks, timers, and wakes from other threads.

use super::sockets::connection;
use futures_util::{AsyncReadExt, AsyncWriteExt};
use pinion_runtime::executor::{ExecutorConfig, Io};
use pinion_runtime::mailbox::oneshot;
use pinion_runtime::resources;
use pinion_runtime::time::timeout;
use pinion_runtime::{TaskQueue, after_ready_tasks, now, should_yield, sleep, spawn, spawn_in};
use std::future::pending;
use std::rc::Rc;
use std::time::Duration;

on_both_machines! {
    busy_tasks_of_both_queues_let_others_go_on,
    a_task_that_computes_is_told_to_yield,
    a_task_that_holds_its_core_is_counted,
    hurried_work_gets_long_slices_between_long_turns,
    timers_fire_after_their_time_beside_a_far_one,
    an_idle_core_sleeps,
    no_wake_from_another_thread_is_lost,
    a_core_runs_on_its_processor,
}

fn busy_tasks_of_both_queues_let_others_go_on(io: Io) {
    io.block_on(async {
        for queue in [TaskQueue::Latency, TaskQueue::Throughput] {
            spawn_in(queue, async {
                loop {
                    after_ready_tasks().await;
                }
            });
        }
        let (mut near, mut far) = connection().await;
        for queue in [TaskQueue::Latency, TaskQueue::Throughput] {
            let mut byte = [0];
            near.write_all(&[spawn_in(queue, async { 7 }).await]).await.unwrap();
            sleep(Duration::from_millis(1)).await;
            far.read_exact(&mut byte).await.unwrap();
            assert_eq!(byte, [7]);
        }
    })
    .unwrap();
}

fn a_task_that_holds_its_core_is_counted(io: Io) {
    io.block_on(async {
        let before = pinion_runtime::task::long_tasks();
        let hold = async {
            let begun = now();
            while begun.elapsed() <= Duration::from_millis(11) {}
        };
        spawn(hold).await;
        let after = pinion_runtime::task::long_tasks();
        assert_eq!(after.map(|(name, _)| name), ["1ms", "10ms", "100ms"]);
        assert!(after[0].1 > before[0].1 && after[1].1 > before[1].1, "{after:?}");
    })
    .unwrap();
}

fn a_task_that_computes_is_told_to_yield(io: Io) {
    for queue in [TaskQueue::Latency, TaskQueue::Throughput] {
        let compute = async {
            let begun = now();
            while !should_yield() {
                assert!(begun.elapsed() < Duration::from_mins(1), "its slice does not end");
            }
        };
        io.block_on(async move { spawn_in(queue, compute).await }).unwrap();
    }
}

fn hurried_work_gets_long_slices_between_long_turns(io: Io) {
    const TURN_STEPS: usize = 80;
    fn step() {
        let begun = now();
        while begun.elapsed() < Duration::from_micros(50) {}
    }
    io.block_on(async {
        spawn(async {
            loop {
                (0..TURN_STEPS).for_each(|_| step());
                pinion_runtime::yield_now().await;
            }
        });
        let work = spawn_in(TaskQueue::Throughput, async {
            let (_hurry, mut steps) = (pinion_runtime::fs::Hurry::begin(), 0);
            while steps < TURN_STEPS / 2 {
                step();
                steps += 1;
                if should_yield() {
                    pinion_runtime::yield_now().await;
                    steps = 0;
                }
            }
        });
        timeout(Duration::from_mins(1), work).await.expect("a slice lasts half a turn");
    })
    .unwrap();
}

fn timers_fire_after_their_time_beside_a_far_one(io: Io) {
    io.block_on(async {
        let near = async {
            // The core sleeps with the far timer alone first.
            let (tell, told) = oneshot::channel();
            std::thread::spawn(move || {
                std::thread::sleep(Duration::from_millis(20));
                tell.send(()).unwrap();
            });
            told.await.unwrap();
            for duration in [0, 30, 5000, 700, 1].map(Duration::from_micros) {
                let begun = now();
                assert_eq!(timeout(duration, pending::<()>()).await, None);
                assert!(begun.elapsed() >= duration);
            }
        };
        assert_eq!(timeout(Duration::from_mins(1), near).await, Some(()));
    })
    .unwrap();
}

fn an_idle_core_sleeps(io: Io) {
    let used = io.block_on(async {
        let _open = connection().await;
        sleep(Duration::from_millis(1)).await;
        let before = pinion_runtime::processor_time();
        sleep(Duration::from_millis(500)).await;
        pinion_runtime::processor_time().saturating_sub(before)
    });
    assert!(*used.as_ref().unwrap() < Duration::from_millis(50), "{used:?} in half a second");
}

/// Each answer races with the core's falling asleep.
fn no_wake_from_another_thread_is_lost(io: Io) {
    let (ask, asked) = std::sync::mpsc::channel::<oneshot::Sender<usize>>();
    std::thread::spawn(move || {
        for (number, answer) in asked.into_iter().enumerate() {
            answer.send(number).unwrap();
        }
    });
    io.block_on(async move {
        for number in 0..5000 {
            let (answer, answered) = oneshot::channel();
            ask.send(answer).unwrap();
            assert_eq!(answered.await, Ok(number));
        }
    })
    .unwrap();
}

fn a_core_runs_on_its_processor(io: Io) {
    let last = resources::allowed_processors().pop();
    let config = ExecutorConfig { cpus: vec![last] };
    let allowed = io.run(&config, |_| async { resources::allowed_processors() }).unwrap();
    assert_eq!(allowed, [[last.unwrap()]]);
}

#[test]
fn a_portable_core_drops_its_tasks_and_those_that_their_destructors_spawn() {
    struct Spawns(Rc<()>);

    impl Drop for Spawns {
        fn drop(&mut self) {
            let held = self.0.clone();
            spawn(async move { drop(held) });
        }
    }

    let held = Rc::new(());
    let spawns = Spawns(held.clone());
    Io::Portable
        .block_on(async move {
            spawn(async move {
                let _kept = (spawns, connection().await);
                sleep(Duration::from_hours(1)).await;
            });
            sleep(Duration::from_millis(5)).await;
        })
        .unwrap();
    assert_eq!(Rc::strong_count(&held), 1);
}
