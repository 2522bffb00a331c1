//! A queue of jobs for background threads.

use std::collections::VecDeque;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

use super::health::Health;

pub(crate) struct JobQueue<T> {
    jobs: Mutex<VecDeque<T>>,
    wake: Condvar,
}

impl<T> JobQueue<T> {
    pub fn new() -> Self {
        Self {
            jobs: Mutex::default(),
            wake: Condvar::new(),
        }
    }

    pub fn push(&self, job: T) {
        self.jobs.lock().push_back(job);
        self.wake.notify_one();
    }

    pub fn pop(&self) -> Option<T> {
        self.jobs.lock().pop_front()
    }

    pub fn clear(&self) {
        self.jobs.lock().clear();
    }

    /// Sleeps until a job arrives, the engine stops, or `timeout` has passed.
    pub fn wait(&self, timeout: Option<Duration>, health: &Health) {
        let mut jobs = self.jobs.lock();
        if jobs.is_empty() && !health.stopped() {
            match timeout {
                Some(timeout) => _ = self.wake.wait_for(&mut jobs, timeout),
                None => self.wake.wait(&mut jobs),
            }
        }
    }

    /// Wakes all waiting threads, so that they notice that the engine has stopped.
    pub fn wake_all(&self) {
        // The lock prevents a lost wake-up between a thread's check of `stopped` and its wait.
        let _guard = self.jobs.lock();
        self.wake.notify_all();
    }
}
