//! Crosses threads: blocking work on Node's thread pool, and callbacks from the engine's threads.

use eraft_core::engine::{EngineError, ErrorCode, Notify};
use eraft_core::panics::catch_panic;
use napi::bindgen_prelude::{AsyncTask, Function, ToNapiValue, TypeName};
use napi::threadsafe_function::ThreadsafeFunctionCallMode;
use napi::{Env, Error, JsError, Result, Task};

use crate::convert::Exception;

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

type Outcome<T> = std::result::Result<T, EngineError>;

/// Work on Node's thread pool, which JavaScript sees as a promise of a `T`.
pub struct Blocking<T> {
    work: Option<Box<dyn FnOnce() -> Outcome<T> + Send>>,
    on_resolve: fn(&Env, &T) -> Result<()>,
}

impl<T: ToNapiValue + TypeName + Send + 'static> Blocking<T> {
    pub fn spawn(work: impl FnOnce() -> Outcome<T> + Send + 'static) -> AsyncTask<Self> {
        Self::spawn_then(work, |_, _| Ok(()))
    }

    /// Like `spawn`. `on_resolve` runs on the JavaScript thread, before the promise resolves.
    pub fn spawn_then(
        work: impl FnOnce() -> Outcome<T> + Send + 'static,
        on_resolve: fn(&Env, &T) -> Result<()>,
    ) -> AsyncTask<Self> {
        AsyncTask::new(Self {
            work: Some(Box::new(work)),
            on_resolve,
        })
    }
}

impl<T: ToNapiValue + TypeName + Send + 'static> Task for Blocking<T> {
    type Output = Outcome<T>;
    type JsValue = T;

    fn compute(&mut self) -> Result<Outcome<T>> {
        // An uncaught panic would abort the process.
        let outcome = catch_panic(|| self.work.take().expect("a task runs once")());
        let message = "internal error in the storage engine; see stderr for details";
        Ok(outcome.unwrap_or_else(|_| Err(EngineError::new(ErrorCode::Failed, message))))
    }

    fn resolve(&mut self, env: Env, outcome: Outcome<T>) -> Result<T> {
        let to_rejection = |error| JsError::from(Exception::from(error)).into_unknown(env);
        let value = outcome.map_err(|error| Error::from(to_rejection(error)))?;
        (self.on_resolve)(&env, &value)?;
        Ok(value)
    }
}
