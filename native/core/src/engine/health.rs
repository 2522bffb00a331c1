//! Whether the engine is running, is closing, or has stopped after a fatal error.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use super::cause::Cause;
use super::completions::Notify;
use super::data_dir;
use super::error::{EngineError, ErrorCode};
use super::log_loss::LogLoss;
use super::os_error::node_stopped;
use crate::panics::catch_panic;
use crate::wal::{Wal, WalError};

pub(crate) struct Health {
    node_id: u32,
    wal: Arc<Wal>,
    /// Wakes every thread that may be waiting, so that it notices that the engine has stopped.
    wake_all_threads: Notify,
    stopping: AtomicBool,
    failure: OnceLock<EngineError>,
}

impl Health {
    pub fn new(node_id: u32, wal: Arc<Wal>, wake_all_threads: Notify) -> Self {
        Self {
            node_id,
            wal,
            wake_all_threads,
            stopping: Default::default(),
            failure: Default::default(),
        }
    }

    /// Stops the engine with a fatal error. Only the first error is kept.
    pub fn fail(&self, error: EngineError) {
        let _ = self.failure.set(error); // later errors are consequences of the first
        (self.wake_all_threads)();
    }

    pub(super) fn fail_after_log_loss(&self, loss: LogLoss) {
        self.fail(loss.into_error(self.node_id));
    }

    /// Stops the engine if `error` shows that the log is corrupt.
    pub fn on_wal_error(&self, error: &WalError) {
        if let Some(loss) = LogLoss::from_wal_error(error) {
            self.fail_after_log_loss(loss);
        }
    }

    /// Returns the engine's fatal error, if any. A WAL failure also fails the engine.
    pub fn failure(&self) -> Option<&EngineError> {
        if self.failure.get().is_none()
            && let Some(error) = self.wal.failure()
        {
            self.on_wal_error(&error);
            self.fail(wal_failure(error));
        }
        self.failure.get()
    }

    /// @throws ERAFT_FAILED once the engine has failed, regardless of the original error code
    pub fn check_healthy(&self) -> Result<(), EngineError> {
        let failed = |error: &EngineError| EngineError::new(ErrorCode::Failed, &*error.message);
        self.failure().map_or(Ok(()), |error| Err(failed(error)))
    }

    /// Returns true if the threads should exit, because the engine is closing or has failed.
    pub fn stopped(&self) -> bool {
        self.stopping.load(Ordering::SeqCst) || self.failure.get().is_some()
    }

    pub fn stop(&self) {
        self.stopping.store(true, Ordering::SeqCst);
        (self.wake_all_threads)();
    }

    /// Runs `work`. A panic fails the engine instead of the process.
    pub fn catch_panic<R>(
        &self,
        component: &str,
        work: impl FnOnce() -> R,
    ) -> Result<R, EngineError> {
        catch_panic(work).map_err(|panic| {
            let error = EngineError::detailed(
                ErrorCode::Failed,
                &format!("internal error in {component}; this node has stopped"),
                &panic,
                "report this message as a bug, then restart the node",
                "no acknowledged write was lost",
            );
            self.fail(error.clone());
            error
        })
    }
}

fn wal_failure(error: WalError) -> EngineError {
    if matches!(error, WalError::Io { not_found, .. } if not_found) {
        return data_dir::files_missing_error("a log file", &error.to_string());
    }
    node_stopped(
        "write the log",
        error.into(),
        "no acknowledged write was lost",
    )
    .with_cause(Cause::LogWriteFailed)
}
