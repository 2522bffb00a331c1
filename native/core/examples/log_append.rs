//! Benchmarks the WAL against a minimal baseline that writes and syncs one record at a time.
//!
//! ```text
//! log_append DIR cached|direct BYTES SECONDS ROUNDS
//! ```
//! Each system below appends records of BYTES bytes, with one sync per record. The systems take
//! turns of SECONDS seconds, for ROUNDS rounds. Each measurement is printed as one line of JSON.
//! `npm run bench:micro` runs this program and compares the results.
//!
//! - `bare`: one thread calls `write` and `fdatasync` on a preallocated file. In direct mode it
//!   uses `O_DIRECT | O_DSYNC` instead.
//! - `bare-fdatasync`: direct mode only; an `O_DIRECT` write followed by `fdatasync`.
//! - `log`: the `Wal` with its threads. The next record is already queued when a sync ends.
//! - `log-sequential`: the same, but each record waits until the previous one is durable.

use std::error::Error;
use std::fs::{File, OpenOptions};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};

use eraft_core::record::{self, Header, KIND_COMMANDS, RECORD_HEADER_BYTES};
use eraft_core::sys::{DIRECT_ALIGN, RealFileSystem};
use eraft_core::wal::{Batch, Wal, WalOptions};

type AnyResult<T> = Result<T, Box<dyn Error>>;

const MIB: usize = 1 << 20;
const BASELINE_FILE_BYTES: u64 = 256 << 20;
const SEGMENT_BYTES: u64 = 64 << 20;
/// The number of records that `run_pipelined` keeps submitted but not yet durable.
const QUEUE_DEPTH: u64 = 4;
/// As in `eraft serve`, the WAL's writer thread and the thread that submits records busy-poll this
/// long before they sleep.
const BUSY_POLL_DURATION: Duration = Duration::from_millis(1);
const WARM_UP: Duration = Duration::from_millis(300);

struct BenchConfig {
    dir: PathBuf,
    direct: bool,
    bytes: usize,
    duration: Duration,
    rounds: u32,
}

fn main() -> AnyResult<()> {
    let config = parse(&std::env::args().skip(1).collect::<Vec<_>>())?;
    let mut log = WalBench::open(&config)?;
    let mut baselines = vec![("bare", Baseline::open(&config, true)?)];
    if config.direct {
        baselines.push(("bare-fdatasync", Baseline::open(&config, false)?));
    }
    log.run_pipelined(WARM_UP)?;
    for (_, baseline) in &mut baselines {
        baseline.run(WARM_UP)?;
    }
    for round in 1..=config.rounds {
        for (name, baseline) in &mut baselines {
            print_result(round, name, baseline.run(config.duration)?);
        }
        print_result(round, "log", log.run_pipelined(config.duration)?);
        print_result(
            round,
            "log-sequential",
            log.run_sequential(config.duration)?,
        );
    }
    log.wal.close()?;
    Ok(())
}

fn parse(arguments: &[String]) -> AnyResult<BenchConfig> {
    let [dir, mode, bytes, seconds, rounds] = arguments else {
        return Err("usage: log_append DIR cached|direct BYTES SECONDS ROUNDS".into());
    };
    let bytes: usize = bytes.parse()?;
    if bytes == 0 || !bytes.is_multiple_of(DIRECT_ALIGN) || bytes > MIB {
        return Err(format!("BYTES must be a multiple of {DIRECT_ALIGN}, at most {MIB}").into());
    }
    let direct = match mode.as_str() {
        "cached" => false,
        "direct" => true,
        _ => return Err(format!("invalid mode {mode}: expected cached or direct").into()),
    };
    Ok(BenchConfig {
        dir: dir.into(),
        direct,
        bytes,
        duration: Duration::try_from_secs_f64(seconds.parse()?)?,
        rounds: rounds.parse()?,
    })
}

/// Prints one measurement. `nanos` has one value per record: its latency, or for `log` the time
/// since the previous record became durable.
fn print_result(round: u32, system: &str, mut nanos: Vec<u64>) {
    let total: u64 = nanos.iter().sum();
    nanos.sort_unstable();
    let micros = |quantile: f64| {
        let position = ((nanos.len() as f64 * quantile) as usize).min(nanos.len() - 1);
        nanos[position] as f64 / 1e3
    };
    println!(
        r#"{{"round":{round},"system":"{system}","operations":{},"seconds":{:.6},"p50Micros":{:.1},"p99Micros":{:.1}}}"#,
        nanos.len(),
        total as f64 / 1e9,
        micros(0.5),
        micros(0.99),
    );
}

/// Writes and syncs records one at a time, cycling through one preallocated file.
struct Baseline {
    file: File,
    buffer: Vec<u8>,
    /// Offset of the first address in `buffer` that is aligned as `O_DIRECT` requires.
    aligned_start: usize,
    bytes: usize,
    file_offset: u64,
    /// True if the file uses `O_DSYNC`, so that no separate sync is needed.
    uses_dsync: bool,
}

impl Baseline {
    /// `dsync` has an effect only in direct mode.
    fn open(config: &BenchConfig, dsync: bool) -> AnyResult<Self> {
        let path = config.dir.join(format!("bare-{dsync}"));
        create_zeroed_file(&path)?;
        let uses_dsync = config.direct && dsync;
        let mut flags = if config.direct { direct_flag()? } else { 0 };
        if uses_dsync {
            flags |= libc::O_DSYNC;
        }
        let file = OpenOptions::new()
            .write(true)
            .custom_flags(flags)
            .open(path)?;
        // 0xa5 is arbitrary filler.
        let buffer = vec![0xa5; config.bytes + DIRECT_ALIGN];
        let start = buffer.as_ptr().align_offset(DIRECT_ALIGN);
        Ok(Self {
            file,
            buffer,
            aligned_start: start,
            bytes: config.bytes,
            file_offset: 0,
            uses_dsync,
        })
    }

    fn run(&mut self, duration: Duration) -> AnyResult<Vec<u64>> {
        let record = &self.buffer[self.aligned_start..self.aligned_start + self.bytes];
        let mut nanos = Vec::new();
        let started = Instant::now();
        while started.elapsed() < duration {
            let before = Instant::now();
            self.file.write_all_at(record, self.file_offset)?;
            if !self.uses_dsync {
                self.file.sync_data()?;
            }
            nanos.push(before.elapsed().as_nanos() as u64);
            self.file_offset += self.bytes as u64;
            if self.file_offset + self.bytes as u64 > BASELINE_FILE_BYTES {
                self.file_offset = 0;
            }
        }
        Ok(nanos)
    }
}

fn create_zeroed_file(path: &Path) -> AnyResult<()> {
    let file = File::create_new(path)?;
    let zeros = vec![0; MIB];
    for offset in (0..BASELINE_FILE_BYTES).step_by(MIB) {
        file.write_all_at(&zeros, offset)?;
    }
    Ok(file.sync_all()?)
}

#[cfg(target_os = "linux")]
fn direct_flag() -> AnyResult<i32> {
    Ok(libc::O_DIRECT)
}

#[cfg(not(target_os = "linux"))]
fn direct_flag() -> AnyResult<i32> {
    Err("direct mode requires Linux".into())
}

/// The WAL in its production configuration, except that each frame (the unit that it writes and
/// syncs) holds only one record.
struct WalBench {
    wal: Wal,
    notified: Receiver<()>,
    /// True from when the WAL sends a progress notification until it is received. As in the storage
    /// engine, no further one is sent in that time.
    is_notification_pending: Arc<AtomicBool>,
    payload: Vec<u8>,
    last_index: u64,
    /// The number of records between compactions. Compacting makes the WAL recycle its files, as it
    /// does in production.
    compact_every: u64,
}

impl WalBench {
    fn open(config: &BenchConfig) -> AnyResult<Self> {
        let (sender, notified) = channel();
        let started = Instant::now();
        let options = WalOptions {
            segment_bytes: SEGMENT_BYTES,
            // All segment files have the full size from the start, which these two settings select.
            segment_bytes_first: None,
            growth_threshold_bytes: 0,
            // The in-memory cache of recent records.
            tail_bytes: 64 << 20,
            // A frame always takes its first record, so this means one record per frame.
            frame_bytes_max: 1,
            threads: true,
            direct_io: config.direct,
            busy_poll: BUSY_POLL_DURATION,
            // Normally random, to tell new frames from those left in a recycled file.
            salt: 1,
            repair_groups: Vec::new(),
            clock_micros: Arc::new(move || started.elapsed().as_micros() as u64),
        };
        let pending = Arc::new(AtomicBool::new(false));
        let flag = pending.clone();
        let notify = move || {
            if !flag.swap(true, Ordering::AcqRel) {
                _ = sender.send(());
            }
        };
        let (wal, _) = Wal::open(
            Arc::new(RealFileSystem),
            &config.dir.join("log"),
            options,
            Arc::new(notify),
        )?;
        Ok(Self {
            wal,
            notified,
            is_notification_pending: pending,
            payload: vec![0xa5; config.bytes - RECORD_HEADER_BYTES],
            last_index: 0,
            compact_every: SEGMENT_BYTES / 4 / config.bytes as u64,
        })
    }

    /// Keeps `QUEUE_DEPTH` records queued, so that the writer never waits for the submitter.
    fn run_pipelined(&mut self, duration: Duration) -> AnyResult<Vec<u64>> {
        let mut nanos = Vec::new();
        let mut wal_seq = 0;
        for _ in 0..QUEUE_DEPTH {
            wal_seq = self.submit()?;
        }
        let mut durable = wal_seq - QUEUE_DEPTH;
        let started = Instant::now();
        let mut before = started;
        while before - started < duration {
            self.wait_for_notification()?;
            let now_durable = self.durable_seq()?;
            if now_durable == durable {
                continue; // woken, but no further record is durable
            }
            let now = Instant::now();
            let count = now_durable - durable;
            let nanos_per_record = (now - before).as_nanos() as u64 / count;
            nanos.extend((0..count).map(|_| nanos_per_record));
            (durable, before) = (now_durable, now);
            while wal_seq < durable + QUEUE_DEPTH {
                wal_seq = self.submit()?;
            }
        }
        self.wait_until_durable(wal_seq)?;
        Ok(nanos)
    }

    fn run_sequential(&mut self, duration: Duration) -> AnyResult<Vec<u64>> {
        let mut nanos = Vec::new();
        let started = Instant::now();
        while started.elapsed() < duration {
            let batch = self.next_batch();
            let before = Instant::now();
            let wal_seq = self.wal.submit(batch)?;
            self.wait_until_durable(wal_seq)?;
            nanos.push(before.elapsed().as_nanos() as u64);
        }
        Ok(nanos)
    }

    /// Submits one record, and returns its WAL sequence number, which counts submissions.
    fn submit(&mut self) -> AnyResult<u64> {
        let batch = self.next_batch();
        Ok(self.wal.submit(batch)?)
    }

    fn next_batch(&mut self) -> Batch {
        // All records belong to Raft group 1. Discard those that can no longer be queued.
        if self.last_index.is_multiple_of(self.compact_every) {
            self.wal
                .compact(1, self.last_index.saturating_sub(QUEUE_DEPTH));
        }
        self.last_index += 1;
        let header = Header {
            kind: KIND_COMMANDS,
            group: 1,
            index: self.last_index,
            term: 1,
            time: self.last_index,
            first_revision: self.last_index,
            count: 1,
        };
        Batch {
            records: record::build(&self.payload, &header),
            ..Batch::default()
        }
    }

    fn durable_seq(&self) -> AnyResult<u64> {
        match self.wal.failure() {
            Some(failure) => Err(failure.into()),
            None => Ok(self.wal.durable_seq()),
        }
    }

    fn wait_until_durable(&self, wal_seq: u64) -> AnyResult<()> {
        while self.durable_seq()? < wal_seq {
            self.wait_for_notification()?;
        }
        Ok(())
    }

    fn wait_for_notification(&self) -> AnyResult<()> {
        let since = Instant::now();
        while !self.is_notification_pending.load(Ordering::Acquire)
            && since.elapsed() < BUSY_POLL_DURATION
        {
            std::thread::yield_now();
        }
        self.notified.recv()?;
        self.is_notification_pending.store(false, Ordering::Release);
        Ok(())
    }
}
