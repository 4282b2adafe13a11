//! In these tests, a disk call blocks until another task has run. That task is stuck behind the call unless
//! it is moved to another worker.

use std::{
    io::Write,
    sync::{LazyLock, mpsc},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{io::AsyncReadExt, net::UnixStream, runtime::Runtime, sync::oneshot};

use super::*;
use crate::{spawn_job, spawn_job_on, watch_workers, yield_now};

const PATIENCE: Duration = Duration::from_secs(60);

/// Shared by all tests, because a process can watch only one runtime. The lock keeps other tests from waking
/// its workers.
static RUNTIME: LazyLock<Mutex<Runtime>> = LazyLock::new(|| {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    let runtime = runtime.expect("a runtime");
    watch_workers(runtime.handle()).expect("a thread");
    Mutex::new(runtime)
});

/// Gives both workers time to park. If they take longer, the test still passes, but proves less.
fn settle() {
    std::thread::sleep(Duration::from_millis(100));
}

/// Spawns a task that reads a byte from a socket and then does `work`, so that only the worker that polls the
/// sockets wakes up.
fn after_a_byte(
    runtime: &Runtime,
    work: impl Future<Output = ()> + Send + 'static,
) -> std::os::unix::net::UnixStream {
    let (near, far) = std::os::unix::net::UnixStream::pair().expect("sockets");
    far.set_nonblocking(true).expect("a socket");
    spawn_job_on(runtime.handle(), async move {
        UnixStream::from_std(far).expect("a socket").read_u8().await.expect("a byte");
        work.await;
    });
    near
}

/// Waits in a disk call for `awaited`, and then reports to `done`.
fn hang(awaited: &mpsc::Receiver<()>, done: &mpsc::Sender<bool>) {
    done.send(on_disk(|| awaited.recv_timeout(PATIENCE)).is_ok()).expect("the test waits");
}

#[test]
fn serves_sockets_when_a_disk_call_hangs() {
    let runtime = RUNTIME.lock();
    let (ran, awaited) = mpsc::channel();
    let (done, result) = mpsc::channel();
    let mut hanging = after_a_byte(&runtime, async move { hang(&awaited, &done) });
    let mut other = after_a_byte(&runtime, async move { ran.send(()).expect("the call waits") });
    for socket in [&mut hanging, &mut other] {
        settle();
        socket.write_all(&[0]).expect("a byte");
    }
    assert_eq!(result.recv(), Ok(true));
}

#[test]
fn runs_a_woken_task_when_its_waker_hangs() {
    let runtime = RUNTIME.lock();
    let (ran, awaited) = mpsc::channel();
    let (done, result) = mpsc::channel();
    let (wake, woken) = oneshot::channel();
    spawn_job_on(runtime.handle(), async move {
        woken.await.expect("a sender");
        ran.send(()).expect("the call waits");
    });
    let mut hanging = after_a_byte(&runtime, async move {
        wake.send(()).expect("the other task waits");
        hang(&awaited, &done);
    });
    settle();
    hanging.write_all(&[0]).expect("a byte");
    assert_eq!(result.recv(), Ok(true));
}

#[test]
fn runs_a_yielded_task_when_the_next_one_hangs() {
    let runtime = RUNTIME.lock();
    let (ran, awaited) = mpsc::channel();
    let (done, result) = mpsc::channel();
    let mut yielding = after_a_byte(&runtime, async move {
        spawn_job(async move { hang(&awaited, &done) });
        yield_now().await;
        ran.send(()).expect("the call waits");
    });
    settle();
    yielding.write_all(&[0]).expect("a byte");
    assert_eq!(result.recv(), Ok(true));
}

#[test]
fn runs_tasks_when_more_calls_hang_than_workers_exist() {
    let runtime = RUNTIME.lock();
    let (done, result) = mpsc::channel();
    let (began, calls) = mpsc::channel();
    for _ in 0..5 {
        let (ran, awaited) = mpsc::channel();
        let began = began.clone();
        let done = done.clone();
        spawn_job_on(runtime.handle(), async move {
            began.send(ran).expect("the test waits");
            hang(&awaited, &done);
        });
    }
    let hanging: Vec<_> = calls.iter().take(5).collect();
    spawn_job_on(runtime.handle(), async move {
        hanging.iter().for_each(|ran| ran.send(()).expect("the call waits"));
    });
    assert_eq!(result.iter().take(5).filter(|has_ended| *has_ended).count(), 5);
}
