//! Deletes directories of removed logs in the background.

use std::{
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use ottla_service::Thread;
use parking_lot::Mutex;

use crate::disk::gradual_delete::{self, OpenFiles};

/// Deletes directories on one thread, which exists only while there is work.
#[derive(Debug, Default)]
pub(crate) struct Deleter {
    work: Arc<Work>,
    thread: Mutex<Option<Thread>>,
}

#[derive(Debug, Default)]
struct Work {
    queue: Mutex<Queue>,
    /// True once a caller is waiting for the deletions to finish.
    hurry: AtomicBool,
    disk_full: AtomicBool,
}

#[derive(Debug, Default)]
struct Queue {
    logs: Vec<RemovedLog>,
    running: bool,
}

#[derive(Debug)]
struct RemovedLog {
    path: PathBuf,
    /// Segment files that readers may still be using, with their base offsets.
    open_files: OpenFiles,
}

impl Deleter {
    /// Queues the directory `path` of a removed log for deletion. `open_files` lists the files that readers
    /// may still be using. Failures are logged, and the deletion is retried at the next startup.
    pub(crate) fn delete(&self, path: PathBuf, open_files: OpenFiles) {
        {
            let mut queue = self.work.queue.lock();
            queue.logs.push(RemovedLog { path, open_files });
            if queue.running {
                return;
            }
            queue.running = true;
        }
        let work = Arc::clone(&self.work);
        match Thread::start("log-delete", move || run(&work)) {
            Ok(thread) => *self.thread.lock() = Some(thread),
            Err(error) => {
                tracing::warn!(%error, "cannot start a thread to delete removed logs: they will be deleted \
                    at the next startup");
                self.work.queue.lock().running = false;
            }
        }
    }

    /// Sets whether the disk is full, in which case space is freed immediately instead of gradually.
    pub(crate) fn set_disk_full(&self, full: bool) {
        self.work.disk_full.store(full, Ordering::Relaxed);
    }

    /// Waits until all directories are deleted, freeing their disk space immediately instead of gradually.
    pub(crate) fn finish(&self) {
        self.work.hurry.store(true, Ordering::Relaxed);
        self.wait();
    }

    /// Waits until all directories are deleted.
    pub(crate) fn wait(&self) {
        let thread = self.thread.lock().take();
        if let Some(thread) = thread {
            thread.join();
        }
    }
}

fn run(work: &Work) {
    let is_gradual = || ![&work.hurry, &work.disk_full].iter().any(|flag| flag.load(Ordering::Relaxed));
    loop {
        let RemovedLog { path, open_files } = {
            let mut queue = work.queue.lock();
            match queue.logs.pop() {
                Some(log) => log,
                None => {
                    queue.running = false;
                    return;
                }
            }
        };
        if let Err(error) = gradual_delete::remove_dir(&path, &open_files, &is_gradual) {
            tracing::warn!(path = %path.display(), %error, "cannot delete a removed log: the deletion will \
                be retried at the next startup");
        }
    }
}
