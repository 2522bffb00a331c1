//! Blocking operations that run on Node's thread pool and return promises: open, close, restore,
//! recover and inspect.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::Arc;

use eraft_core::engine::{
    self, Attachment, Engine as CoreEngine, EngineError, ErrorCode, Notify, Options,
};
use eraft_core::snapshot::SnapshotId;
use napi::bindgen_prelude::{Function, Unknown};
use napi::threadsafe_function::ThreadsafeFunctionCallMode;
use napi::{Env, Error, JsError, Result, Task};

use crate::convert::to_js;
use crate::engine::Engine;

/// Wraps the callback so that any thread can call it. It is weak, so it never keeps the process
/// alive.
pub fn notify_of(on_progress: &Function<'_, (), ()>) -> Result<Notify> {
    let call = on_progress
        .build_threadsafe_function::<()>()
        .callee_handled::<false>()
        .weak::<true>()
        .build()?;
    // The call fails only while the environment is shutting down, so the error is ignored.
    Ok(Box::new(move || {
        let _ = call.call((), ThreadsafeFunctionCallMode::NonBlocking);
    }))
}

/// Runs `work` and converts a panic, which would otherwise abort the process, into an error.
fn guarded<T>(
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
fn rejection(env: Env, error: EngineError) -> Error {
    let thrown: Unknown<'_> = JsError::from(to_js(error)).into_unknown(env);
    Error::from(thrown)
}

pub struct OpenTask {
    pub options: Option<Options>,
    pub notify: Option<Notify>,
}

impl Task for OpenTask {
    type Output = std::result::Result<Arc<Attachment>, EngineError>;
    type JsValue = Engine;

    fn compute(&mut self) -> Result<Self::Output> {
        let (options, notify) = (self.options.take(), self.notify.take());
        Ok(guarded(|| {
            let options = options.ok_or_else(EngineError::closed)?;
            let engine = CoreEngine::open(options)?;
            Attachment::new(engine, notify).map(Arc::new)
        }))
    }

    fn resolve(&mut self, env: Env, output: Self::Output) -> Result<Engine> {
        match output {
            Ok(attachment) => Engine::adopt(&env, attachment, true),
            Err(error) => Err(rejection(env, error)),
        }
    }
}

pub struct CloseTask {
    pub attachment: Arc<Attachment>,
    /// True for the handle from `open`, which closes the engine for all handles. Other handles only
    /// detach.
    pub owner: bool,
}

impl Task for CloseTask {
    type Output = std::result::Result<(), EngineError>;
    type JsValue = ();

    fn compute(&mut self) -> Result<Self::Output> {
        Ok(guarded(|| {
            if self.owner {
                self.attachment.engine().close(true);
            }
            self.attachment.detach();
            Ok(())
        }))
    }

    fn resolve(&mut self, env: Env, output: Self::Output) -> Result<()> {
        output.map_err(|error| rejection(env, error))
    }
}

pub struct RestoreTask {
    pub file: PathBuf,
    pub conf: Vec<u8>,
    pub options: Option<Options>,
}

impl Task for RestoreTask {
    type Output = std::result::Result<(), EngineError>;
    type JsValue = ();

    fn compute(&mut self) -> Result<Self::Output> {
        let (conf, options) = (std::mem::take(&mut self.conf), self.options.take());
        Ok(guarded(|| {
            let options = options.ok_or_else(EngineError::closed)?;
            engine::restore_folder(&self.file, conf, options)
        }))
    }

    fn resolve(&mut self, env: Env, output: Self::Output) -> Result<()> {
        output.map_err(|error| rejection(env, error))
    }
}

pub struct RecoverTask {
    pub token: u32,
    pub snapshots: Vec<SnapshotId>,
    pub conf: Vec<u8>,
    pub options: Option<Options>,
}

impl Task for RecoverTask {
    type Output = std::result::Result<PathBuf, EngineError>;
    type JsValue = String;

    fn compute(&mut self) -> Result<Self::Output> {
        let (conf, options) = (std::mem::take(&mut self.conf), self.options.take());
        Ok(guarded(|| {
            let (Some(options), Some(survivor)) = (options, CoreEngine::find(self.token)) else {
                return Err(EngineError::closed());
            };
            engine::recover_folder(&survivor, &self.snapshots, conf, options)
        }))
    }

    fn resolve(&mut self, env: Env, output: Self::Output) -> Result<String> {
        let kept = output.map_err(|error| rejection(env, error))?;
        Ok(kept.display().to_string())
    }
}

pub struct InspectTask {
    pub path: PathBuf,
}

impl Task for InspectTask {
    type Output = std::result::Result<String, EngineError>;
    type JsValue = String;

    fn compute(&mut self) -> Result<Self::Output> {
        Ok(guarded(|| engine::inspect_files(&self.path)))
    }

    fn resolve(&mut self, env: Env, output: Self::Output) -> Result<String> {
        output.map_err(|error| rejection(env, error))
    }
}
