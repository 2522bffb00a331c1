//! Blocking operations that run on Node's thread pool and return promises: close, restore,
//! recover and inspect. Some fields of a task are wrapped in `Option` so that `compute`, which runs
//! once, can move them out. They are `Some` until then.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::Arc;

use eraft_core::engine::{
    self, Engine as CoreEngine, EngineError, EngineHandle, ErrorCode, Notify, Options,
};
use eraft_core::snapshot::SnapshotId;
use eraft_core::store::Deadlines;
use napi::bindgen_prelude::{Function, Unknown};
use napi::threadsafe_function::ThreadsafeFunctionCallMode;
use napi::{Env, Error, JsError, Result, Task};

use crate::convert::to_js_error;

/// Wraps the JavaScript callback so that any thread can call it when the engine has something to
/// poll. The wrapper does not keep the process alive.
pub fn to_notify(on_progress: &Function<'_, (), ()>) -> Result<Notify> {
    // `callee_handled::<false>` calls it without Node's leading error argument.
    let callback = on_progress
        .build_threadsafe_function::<()>()
        .callee_handled::<false>()
        .weak::<true>()
        .build()?;
    // The call fails only while the JavaScript thread is exiting, so the error is ignored.
    Ok(Box::new(move || {
        let _ = callback.call((), ThreadsafeFunctionCallMode::NonBlocking);
    }))
}

/// Runs `work` and converts a panic, which would otherwise abort the process, into an error.
pub fn catch_panic<T>(
    work: impl FnOnce() -> std::result::Result<T, EngineError>,
) -> std::result::Result<T, EngineError> {
    catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|_| {
        Err(EngineError::new(
            ErrorCode::Failed,
            "internal error in the storage engine; see stderr for details",
        ))
    })
}

/// Converts the error into the `Error`, with an eraft `code`, that the promise rejects with.
pub fn rejection(env: Env, error: EngineError) -> Error {
    let thrown: Unknown<'_> = JsError::from(to_js_error(error)).into_unknown(env);
    Error::from(thrown)
}

pub struct CloseTask {
    pub handle: Arc<EngineHandle>,
    /// True for the handle that opened the engine. Closing it closes the engine for all threads.
    /// Closing any other handle only releases that handle.
    pub is_owner: bool,
}

impl Task for CloseTask {
    type Output = std::result::Result<(), EngineError>;
    type JsValue = ();

    fn compute(&mut self) -> Result<Self::Output> {
        Ok(catch_panic(|| {
            if self.is_owner {
                self.handle.engine().close(/* flush */ true);
            }
            self.handle.detach();
            Ok(())
        }))
    }

    fn resolve(&mut self, env: Env, output: Self::Output) -> Result<()> {
        output.map_err(|error| rejection(env, error))
    }
}

/// Restores the backup `file` into a new data directory. `conf` is the new cluster's encoded Raft
/// configuration.
pub struct RestoreTask {
    pub file: PathBuf,
    pub conf: Vec<u8>,
    pub deadlines: Deadlines,
    pub options: Option<Options>,
}

impl Task for RestoreTask {
    type Output = std::result::Result<(), EngineError>;
    type JsValue = ();

    fn compute(&mut self) -> Result<Self::Output> {
        let (conf, options) = (std::mem::take(&mut self.conf), self.options.take());
        Ok(catch_panic(|| {
            let options = options.ok_or_else(EngineError::closed)?;
            engine::restore_data_dir(&self.file, conf, self.deadlines, options)
        }))
    }

    fn resolve(&mut self, env: Env, output: Self::Output) -> Result<()> {
        output.map_err(|error| rejection(env, error))
    }
}

/// Unsafe recovery after a permanent loss of quorum: builds a new cluster's data directory from the
/// data of a surviving node. Resolves to the path at which the old data will be kept.
pub struct RecoverTask {
    /// The key under which `CoreEngine::find` looks up the surviving node's open engine.
    pub token: u32,
    /// Snapshots that the survivor has received from a leader but not installed yet. Recovery takes
    /// those groups' data from them, because they are ahead of the groups' logs.
    pub snapshots: Vec<SnapshotId>,
    pub conf: Vec<u8>,
    pub options: Option<Options>,
}

impl Task for RecoverTask {
    type Output = std::result::Result<PathBuf, EngineError>;
    type JsValue = String;

    fn compute(&mut self) -> Result<Self::Output> {
        let (conf, options) = (std::mem::take(&mut self.conf), self.options.take());
        Ok(catch_panic(|| {
            let (Some(options), Some(survivor)) = (options, CoreEngine::find(self.token)) else {
                return Err(EngineError::closed());
            };
            engine::recover_data_dir(&survivor, &self.snapshots, conf, options)
        }))
    }

    fn resolve(&mut self, env: Env, output: Self::Output) -> Result<String> {
        let old_data_dir = output.map_err(|error| rejection(env, error))?;
        Ok(old_data_dir.display().to_string())
    }
}

/// Describes a snapshot, a log directory or a data directory as JSON.
pub struct InspectTask {
    pub path: PathBuf,
}

impl Task for InspectTask {
    type Output = std::result::Result<String, EngineError>;
    type JsValue = String;

    fn compute(&mut self) -> Result<Self::Output> {
        Ok(catch_panic(|| engine::inspect_files(&self.path)))
    }

    fn resolve(&mut self, env: Env, output: Self::Output) -> Result<String> {
        output.map_err(|error| rejection(env, error))
    }
}
