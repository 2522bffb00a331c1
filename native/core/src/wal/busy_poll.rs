//! Adaptive busy polling. A *wait* lasts from when the thread runs out of work until new work
//! arrives. `ts/multiraft/busy-poll.ts` does the same for the event loop, and explains the
//! rationale.

use std::thread;
use std::time::{Duration, Instant};

/// The upper bound of `BusyPoller::score`, which estimates whether polling pays off. A wait shorter
/// than `max_duration` adds one to the score, and a longer one subtracts `LONG_WAIT_PENALTY`. The
/// thread polls while the score is above half of `SCORE_MAX`, which holds if more than four in five
/// waits are short.
const SCORE_MAX: u8 = 16;
const LONG_WAIT_PENALTY: u8 = 4;
/// The thread yields the CPU in each round of spinning. A yield that takes this long means that
/// another thread ran. After `PREEMPTIONS_MAX` such yields in one wait, the thread stops spinning,
/// because other threads need the CPU.
const PREEMPTION_THRESHOLD: Duration = Duration::from_micros(50);
const PREEMPTIONS_MAX: u8 = 3;
/// A yield that takes this long means that a CPU-bound thread used a whole time slice. Sleeping
/// then has lower latency, because the scheduler favors a thread that wakes up.
const TIME_SLICE: Duration = Duration::from_millis(1);
/// The bounds of the *backoff*: the number of waits without polling after a yield that took longer
/// than `TIME_SLICE`. It doubles with each such yield. It is multiplied by `BACKOFF_DECAY` once for
/// each wait in which the thread spins.
const BACKOFF_MIN: f32 = 8.0;
const BACKOFF_MAX: f32 = 4_096.0;
const BACKOFF_DECAY: f32 = 0.98;

pub struct BusyPoller {
    max_duration: Duration,
    score: u8,
    /// The current length of the backoff, as a number of waits. See `BACKOFF_MIN`.
    backoff_waits: f32,
    /// The number of waits left until polling resumes.
    waits_to_skip: u32,
    /// When the current wait began. `None` while the thread has work.
    idle_since: Option<Instant>,
    polled: Duration,
}

impl BusyPoller {
    /// Creates a poller that spins for at most `max_duration`. Zero disables polling.
    pub fn new(max_duration: Duration) -> BusyPoller {
        BusyPoller {
            max_duration,
            score: 0,
            backoff_waits: BACKOFF_MIN,
            waits_to_skip: 0,
            idle_since: None,
            polled: Duration::ZERO,
        }
    }

    /// Returns the total time spent spinning.
    pub fn polled_micros(&self) -> u64 {
        self.polled.as_micros() as u64
    }

    /// Called when the thread is idle. Spins until `has_work` returns true or the thread should
    /// sleep. Spins at most once per wait, and not at all if recent waits were mostly long.
    pub fn poll(&mut self, has_work: impl Fn() -> bool) {
        if self.max_duration.is_zero() || self.idle_since.is_some() {
            return;
        }
        let idle_since = *self.idle_since.insert(Instant::now());
        self.waits_to_skip = self.waits_to_skip.saturating_sub(1);
        if self.waits_to_skip > 0 || self.score <= SCORE_MAX / 2 {
            return;
        }
        self.backoff_waits = BACKOFF_MIN.max(self.backoff_waits * BACKOFF_DECAY);
        let (mut waited, mut preemptions) = (Duration::ZERO, 0);
        while !has_work() && waited < self.max_duration && preemptions < PREEMPTIONS_MAX {
            thread::yield_now();
            let round = idle_since.elapsed() - waited;
            waited += round;
            // Other threads used the rest of a longer round.
            self.polled += PREEMPTION_THRESHOLD.min(round);
            if round > TIME_SLICE {
                self.backoff_waits = BACKOFF_MAX.min(2.0 * self.backoff_waits);
                self.waits_to_skip = self.backoff_waits as u32;
                return;
            }
            preemptions += u8::from(round > PREEMPTION_THRESHOLD);
        }
    }

    /// Called when work arrives. Ends the current wait and updates the score.
    pub fn on_work(&mut self) {
        self.score = match self.idle_since.take() {
            None => self.score,
            Some(idle_since) if idle_since.elapsed() < self.max_duration => {
                SCORE_MAX.min(self.score + 1)
            }
            Some(_) => self.score.saturating_sub(LONG_WAIT_PENALTY),
        };
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    /// Runs one short wait, and returns true if the poller polled during it.
    fn did_poll(poller: &mut BusyPoller) -> bool {
        let polled = Cell::new(false);
        poller.poll(|| {
            polled.set(true);
            true
        });
        poller.on_work();
        polled.get()
    }

    #[test]
    fn polls_only_while_recent_waits_were_short() {
        let mut poller = BusyPoller::new(Duration::from_secs(3_600));
        assert!(!did_poll(&mut poller));
        for _ in 0..SCORE_MAX {
            did_poll(&mut poller);
        }
        assert!(did_poll(&mut poller));
        poller.max_duration = Duration::from_secs(1);
        // Two long waits lower the score from `SCORE_MAX` to half of it.
        for _ in 0..2 {
            poller.idle_since = Instant::now().checked_sub(Duration::from_secs(2));
            poller.on_work();
        }
        assert!(!did_poll(&mut poller));
    }

    #[test]
    fn polled_time_excludes_the_time_slices_of_other_threads() {
        let mut poller = BusyPoller::new(Duration::from_secs(3_600));
        poller.score = SCORE_MAX;
        poller.poll(|| {
            thread::sleep(2 * TIME_SLICE);
            false
        });
        let polled = Duration::from_micros(poller.polled_micros());
        assert_eq!(polled, PREEMPTION_THRESHOLD);
    }

    #[test]
    fn backs_off_when_yielding_loses_a_time_slice() {
        let mut poller = BusyPoller::new(Duration::from_secs(3_600));
        let lost_slices = Cell::new(0);
        for _ in 0..10_000 {
            poller.poll(|| {
                thread::sleep(2 * TIME_SLICE);
                lost_slices.set(lost_slices.get() + 1);
                false
            });
            poller.on_work();
        }
        // The backoff doubles from 16 to 4,096 waits, so about ten of the waits poll.
        assert!((1..20).contains(&lost_slices.get()), "{lost_slices:?}");
    }
}
