//! Adaptive busy polling: a thread briefly spins for new work before it sleeps. `ts/host/vigil.ts`
//! does the same for the event loop, and explains the rationale.

use std::thread;
use std::time::{Duration, Instant};

/// A wait shorter than `max_duration` adds one to the score, and a longer one subtracts
/// `MISS_PENALTY`. The thread therefore keeps polling while at least four in five waits are short.
const TRUST_MAX: u8 = 16;
const MISS: u8 = 4;
/// A yield that takes this long means that another thread ran. After `PREEMPTIONS_MAX` such yields,
/// polling stops, because other threads need the CPU.
const DISPLACED: Duration = Duration::from_micros(50);
const DISPLACEMENTS_MAX: u8 = 3;
/// A yield that takes this long means that a CPU-bound thread used a whole time slice. Sleeping
/// then has lower latency, because the scheduler favors a thread that wakes up.
const SLICE: Duration = Duration::from_millis(1);
/// After a lost time slice, polling is skipped for a number of waits. That number doubles with each
/// lost slice, and decays with each poll.
const PAUSE_MIN: f32 = 8.0;
const PAUSE_MAX: f32 = 4_096.0;
const PAUSE_DECAY: f32 = 0.98;

pub struct Vigil {
    longest: Duration,
    trust: u8,
    pause: f32,
    pause_left: u32,
    /// When the current wait began. `None` while the thread has work.
    since: Option<Instant>,
}

impl Vigil {
    /// Creates a poller that spins for at most `max_duration`. Zero disables polling.
    pub fn new(longest: Duration) -> Vigil {
        Vigil {
            longest,
            trust: 0,
            pause: PAUSE_MIN,
            pause_left: 0,
            since: None,
        }
    }

    /// Called when the thread is idle. Spins until `has_work` returns true or the thread should
    /// sleep. Returns immediately if recent waits were mostly long.
    pub fn keep(&mut self, has_come: impl Fn() -> bool) {
        if self.longest.is_zero() || self.since.is_some() {
            return;
        }
        let since = *self.since.insert(Instant::now());
        self.pause_left = self.pause_left.saturating_sub(1);
        if self.pause_left > 0 || self.trust <= TRUST_MAX / 2 {
            return;
        }
        self.pause = PAUSE_MIN.max(self.pause * PAUSE_DECAY);
        let (mut waited, mut displacements) = (Duration::ZERO, 0);
        while !has_come() && waited < self.longest && displacements < DISPLACEMENTS_MAX {
            thread::yield_now();
            let before = std::mem::replace(&mut waited, since.elapsed());
            if waited - before > SLICE {
                self.pause = PAUSE_MAX.min(2.0 * self.pause);
                self.pause_left = self.pause as u32;
                return;
            }
            displacements += u8::from(waited - before > DISPLACED);
        }
    }

    /// Called when work arrives. Ends the current wait and updates the score.
    pub fn end(&mut self) {
        self.trust = match self.since.take() {
            None => self.trust,
            Some(since) if since.elapsed() < self.longest => TRUST_MAX.min(self.trust + 1),
            Some(_) => self.trust.saturating_sub(MISS),
        };
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    /// Runs one short wait, and returns true if the poller polled during it.
    fn polls(vigil: &mut Vigil) -> bool {
        let looked = Cell::new(false);
        vigil.keep(|| {
            looked.set(true);
            true
        });
        vigil.end();
        looked.get()
    }

    #[test]
    fn it_polls_only_while_work_comes_in_time() {
        let mut vigil = Vigil::new(Duration::from_secs(3_600));
        assert!(!polls(&mut vigil));
        for _ in 0..TRUST_MAX {
            polls(&mut vigil);
        }
        assert!(polls(&mut vigil));
        vigil.longest = Duration::from_secs(1);
        for _ in 0..2 {
            vigil.since = Instant::now().checked_sub(Duration::from_secs(2));
            vigil.end();
        }
        assert!(!polls(&mut vigil));
    }

    #[test]
    fn it_seldom_loses_a_time_slice_to_a_thread_that_computes() {
        let mut vigil = Vigil::new(Duration::from_secs(3_600));
        let slices = Cell::new(0);
        for _ in 0..10_000 {
            vigil.keep(|| {
                thread::sleep(2 * SLICE);
                slices.set(slices.get() + 1);
                false
            });
            vigil.end();
        }
        assert!((1..20).contains(&slices.get()), "{slices:?}");
    }
}
