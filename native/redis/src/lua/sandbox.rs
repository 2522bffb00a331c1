//! The Lua sandbox. Each thread that runs scripts has one interpreter, which calls back into Rust
//! to allocate memory, to charge work to the script's cost budget, and to call functions of the
//! *host* (`ScriptHost`).
//!
//! All memory of the interpreter is in an *arena*, so restoring a copy of the arena (an *image*)
//! resets the interpreter. The *prelude* (`prelude.lua`) sets up the globals, and returns the
//! function that runs a script, here called `main`.
//!
//! Lua raises errors with `longjmp`, and the cost meter aborts scripts the same way. A jump skips
//! Rust destructors, so the callbacks own no values. They do their work in helper functions that
//! return before any jump.

use std::any::Any;
use std::cell::RefCell;
use std::collections::HashMap;
use std::ffi::{CStr, c_void};
use std::mem::replace;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::ptr::null_mut;

use mlua_sys::*;

use super::arena::{Arena, ArenaImage};
use super::value::DEPTH_MAX;
use super::{RedisError, RedisResult, ScriptHost, Value, meter, script_error};
use crate::assertions::debug_invariant;
use crate::{BUDGET_EXCEEDED, MEMORY_EXCEEDED, command_error};

const PRELUDE: &[u8] = include_bytes!("prelude.lua");
/// The first byte of Lua bytecode.
const BYTECODE_MARK: u8 = 0x1b;
const COMPILE_ERROR: &str = "Error compiling script (new function)";
/// Size limit of the cache of compiled scripts. The whole cache is cleared when it is exceeded.
pub const COMPILED_BYTES_MAX: usize = 16 * 1024 * 1024;
/// The limit on compiling a stored script again, which is not charged to the request. The script
/// has compiled within a cost budget before, so only a forged script reaches this limit.
const UNCHARGED_COST_MAX: usize = 128 * 1024 * 1024;
const ARENA_RESET_COST: usize = 2048;

/// The SHA-256 digest of a script's source.
pub type ScriptDigest = [u8; 32];

thread_local! {
    static SANDBOX: RefCell<Sandbox> = RefCell::new(Sandbox::new());
}

/// Returns the cost of looking up a script in the cache and of resetting the arena.
pub fn startup_cost(source: &[u8]) -> usize {
    ARENA_RESET_COST + source.len()
}

/// Compiles a script without running it, and returns any compile error.
pub fn check_compiles(
    code: &[u8],
    digest: Option<&ScriptDigest>,
    host: &mut dyn ScriptHost,
) -> RedisResult<()> {
    SANDBOX.with_borrow_mut(|sandbox| sandbox.load(code, digest, host))
}

/// Runs a script. The script gets its arguments from `host` and passes its result to `host`. If
/// there is a `digest`, it identifies the code in the cache, and compiling is not charged.
pub fn run(
    code: &[u8],
    digest: Option<&ScriptDigest>,
    host: &mut dyn ScriptHost,
) -> RedisResult<()> {
    let mut cost = 0;
    let mut enforce_limit = |bytes| {
        cost += bytes;
        (cost <= UNCHARGED_COST_MAX)
            .then_some(())
            .ok_or(BUDGET_EXCEEDED)
    };
    SANDBOX.with_borrow_mut(|sandbox| {
        match digest {
            Some(_) => sandbox.load(code, digest, &mut CompileHost(&mut enforce_limit))?,
            None => sandbox.load(code, digest, host)?,
        }
        sandbox.call(host)
    })
}

pub fn is_cached(digest: &ScriptDigest) -> bool {
    SANDBOX.with_borrow(|sandbox| sandbox.compiled.contains_key(&digest_key(digest)[..]))
}

/// Returns a key of the cache that equals no source, because it starts like bytecode.
fn digest_key(digest: &ScriptDigest) -> [u8; 33] {
    let mut key = [BYTECODE_MARK; 33];
    key[1..].copy_from_slice(digest);
    key
}

/// The host of a compilation, which only charges.
pub struct CompileHost<'c>(pub &'c mut dyn FnMut(usize) -> RedisResult<()>);

impl ScriptHost for CompileHost<'_> {
    fn charge(&mut self, cost: usize) -> RedisResult<()> {
        self.0(cost)
    }

    fn call(&mut self, _: &[u8], _: &[Value<'_>]) -> RedisResult<Vec<Value<'static>>> {
        script_error("no such function")
    }
}

struct Sandbox {
    lua: *mut lua_State,
    /// Owned by the sandbox. The interpreter holds the same pointer as its allocator's user data.
    callback_state: *mut CallbackState,
    /// The arena after the prelude has run, with the prelude's `main` function on the stack.
    initial_image: ArenaImage,
    /// The cache of compiled scripts, by source or digest. Each value is an image with the
    /// compiled script on the stack above `main`, and the cost of compiling it.
    compiled: HashMap<Vec<u8>, (ArenaImage, usize)>,
    compiled_bytes: usize,
}

struct CallbackState {
    arena: Arena,
    /// The results of a host call, which `call_host` pushes onto the Lua stack.
    results: Vec<Value<'static>>,
    /// Points to a `RunningScript` during `Sandbox::run_metered`, and is null otherwise.
    running: *mut c_void,
}

struct RunningScript<'h> {
    host: &'h mut dyn ScriptHost,
    /// The number of arena bytes that were already charged.
    charged_bytes: usize,
    /// The total that was charged for the interpreter's own work and memory.
    cost: usize,
    /// Set once the script must be aborted.
    abort_reason: Option<AbortReason>,
}

enum HostFailure {
    /// The message of a Lua error, which the script may catch.
    Raise(String),
    /// The script must be aborted for `RunningScript::abort_reason`.
    Abort,
}

enum AbortReason {
    Error(RedisError),
    /// The payload of a panic in the host. The panic resumes once Lua is off the call stack.
    Panic(Box<dyn Any + Send>),
}

impl Sandbox {
    fn new() -> Sandbox {
        let callback_state = Box::into_raw(Box::new(CallbackState {
            arena: Arena::new(),
            results: Vec::new(),
            running: null_mut(),
        }));
        // SAFETY: `callback_state` lives as long as the interpreter. The unprotected calls can fail
        // only by running out of memory, and the arena is empty.
        unsafe {
            let lua = lua_newstate(allocate, callback_state.cast());
            // No garbage collection: restoring an image frees all memory of a script.
            lua_gc(lua, LUA_GCSTOP, 0);
            // Grow the stack once, not in every script. Each level of table nesting gets three
            // slots: two that `call_host` needs, and one as headroom.
            lua_checkstack(lua, 3 * DEPTH_MAX);
            for open_library in [
                luaopen_base,
                luaopen_table,
                luaopen_string,
                luaopen_math,
                luaopen_debug,
            ] {
                lua_pushcfunction(lua, open_library);
                lua_call(lua, 0, 0);
            }
            let before_prelude = (*callback_state).arena.image();
            // Error messages show the prelude's source name as "library".
            assert_eq!(compile(lua, PRELUDE, c"=library"), 0);
            // Drop the compiler's garbage, as in `compact`.
            let bytecode =
                dump(lua, (*callback_state).arena.used_bytes()).expect("the prelude is small");
            (*callback_state).arena.restore(&before_prelude);
            assert_eq!(compile(lua, &bytecode, c""), 0);
            // The prelude's two arguments: its `host` function, and the value of `cjson.null`.
            lua_pushcfunction(lua, call_host);
            lua_pushlightuserdata(lua, null_mut());
            assert_eq!(lua_pcall(lua, 2, 1, 0), 0, "the Lua prelude failed");
            let initial_image = (*callback_state).arena.image();
            Sandbox {
                lua,
                callback_state,
                initial_image,
                compiled: HashMap::new(),
                compiled_bytes: 0,
            }
        }
    }

    /// Resets the interpreter to the state in which it has compiled only this script. A cache hit
    /// is charged the same cost as compiling, because all replicas must compute the same cost
    /// although their caches differ.
    fn load(
        &mut self,
        code: &[u8],
        digest: Option<&ScriptDigest>,
        host: &mut dyn ScriptHost,
    ) -> RedisResult<()> {
        if code.starts_with(&[BYTECODE_MARK]) {
            // Reject bytecode, because Lua does not verify it.
            return command_error(format!("{COMPILE_ERROR}: a script must be text"));
        }
        let key = digest.map(digest_key);
        let key = key.as_ref().map_or(code, |key| key);
        // SAFETY: the interpreter is not running, and the images belong to its arena. Compiling is
        // a protected call, and leaves a string on the stack if it fails.
        unsafe {
            if let Some((image, cost)) = self.compiled.get(key) {
                (*self.callback_state).arena.restore(image);
                return host.charge_interpreter(*cost);
            }
            (*self.callback_state).arena.restore(&self.initial_image);
            let (status, cost) =
                self.run_metered(host, |lua| compile(lua, code, c"@user_script"))?;
            if status != 0 {
                let message = CStr::from_ptr(lua_tostring(self.lua, -1)).to_string_lossy();
                return command_error(format!("{COMPILE_ERROR}: {message}"));
            }
            let cost = cost + self.compact(cost, host)?;
            if self.compiled_bytes > COMPILED_BYTES_MAX {
                self.compiled = HashMap::new();
                self.compiled_bytes = 0;
            }
            self.compiled_bytes += key.len() + (*self.callback_state).arena.used_bytes();
            self.compiled
                .insert(key.to_vec(), ((*self.callback_state).arena.image(), cost));
        }
        Ok(())
    }

    /// Removes the compiler's garbage from the arena, which is copied before every run, by loading
    /// the script's bytecode into a fresh interpreter. Returns the cost.
    ///
    /// # Safety
    /// The compiled script must be on top of the stack.
    unsafe fn compact(
        &mut self,
        compile_cost: usize,
        host: &mut dyn ScriptHost,
    ) -> RedisResult<usize> {
        // SAFETY: the interpreter is not running, and the bytecode is the compiler's own output.
        unsafe {
            // Bytecode repeats names in each function that uses them, so it can be much larger than
            // the script. The limit keeps this work within what has been charged.
            let Some(bytecode) = dump(self.lua, compile_cost) else {
                return Ok(0);
            };
            let uncompacted = (*self.callback_state).arena.image();
            (*self.callback_state).arena.restore(&self.initial_image);
            let (status, cost) = self.run_metered(host, |lua| compile(lua, &bytecode, c""))?;
            // Lua's bytecode loader has its own limits, and may reject a script that compiled.
            if status != 0 {
                (*self.callback_state).arena.restore(&uncompacted);
            }
            Ok(cost)
        }
    }

    /// Runs the script. Must directly follow `load`.
    fn call(&mut self, host: &mut dyn ScriptHost) -> RedisResult<()> {
        // SAFETY: `main` and the script are on the stack. The next use of the sandbox starts with
        // `load`, which restores the arena.
        let (status, _) = unsafe {
            let outcome = self.run_metered(host, |lua| lua_pcall(lua, 1, 0, 0));
            (*self.callback_state).results.clear();
            // Returns memory to the OS if the script used a lot.
            (*self.callback_state).arena.trim();
            outcome?
        };
        // `main` catches all script errors, so a failure here means that a resource limit was
        // reached.
        (status == 0).then_some(()).ok_or(BUDGET_EXCEEDED)
    }

    /// Runs `work` under the cost meter, which counts the interpreter's work and aborts it when the
    /// budget is spent. Returns the Lua status code of `work` (0 for success) and the cost.
    ///
    /// # Safety
    /// `work` must be a single protected call. After an error, the arena must be restored before
    /// the interpreter is used again.
    unsafe fn run_metered(
        &mut self,
        host: &mut dyn ScriptHost,
        work: impl Fn(*mut lua_State) -> i32,
    ) -> RedisResult<(i32, usize)> {
        let mut status = 0;
        let callback_state = self.callback_state;
        let mut running = RunningScript {
            host,
            charged_bytes: 0,
            cost: 0,
            abort_reason: None,
        };
        // SAFETY: the callbacks run only within this block, which does not access `running` while
        // they do.
        unsafe {
            debug_invariant!(
                (*callback_state).running.is_null(),
                "the interpreter must not be entered while it runs"
            );
            running.charged_bytes = (*callback_state).arena.used_bytes();
            (*callback_state).running = (&raw mut running).cast();
            meter::run(
                &mut || status = work(self.lua),
                charge_callback,
                callback_state.cast(),
            );
            charge_callback(callback_state.cast()); // charge the remaining cost
            (*callback_state).running = null_mut();
        }
        match running.abort_reason {
            Some(AbortReason::Panic(panic)) => resume_unwind(panic),
            Some(AbortReason::Error(error)) => Err(error),
            None => Ok((status, running.cost)),
        }
    }
}

impl Drop for Sandbox {
    fn drop(&mut self) {
        // SAFETY: the pointer came from `Box::into_raw`. The interpreter owns nothing outside the
        // arena, so `lua_close` is not needed.
        drop(unsafe { Box::from_raw(self.callback_state) });
    }
}

impl RunningScript<'_> {
    /// Charges for the memory and work used since the last call, then runs `work`.
    fn charge_and_run<T>(
        &mut self,
        arena: &Arena,
        work: impl FnOnce(&mut dyn ScriptHost) -> RedisResult<T>,
    ) -> Result<T, HostFailure> {
        if self.abort_reason.is_none() {
            let pending_cost = meter::take_cost() + arena.used_bytes()
                - replace(&mut self.charged_bytes, arena.used_bytes());
            self.cost += pending_cost;
            let outcome = catch_unwind(AssertUnwindSafe(|| {
                self.host.charge_interpreter(pending_cost)?;
                match arena.is_exhausted() {
                    true => Err(MEMORY_EXCEEDED),
                    false => work(self.host),
                }
            }));
            self.abort_reason = match outcome {
                Ok(Ok(result)) => return Ok(result),
                Ok(Err(RedisError::Error(message))) => return Err(HostFailure::Raise(message)),
                Ok(Err(error)) => Some(AbortReason::Error(error)),
                Err(panic) => Some(AbortReason::Panic(panic)),
            };
        }
        Err(HostFailure::Abort)
    }
}

/// Compiles `code`, and pushes the resulting function or an error message.
unsafe fn compile(lua: *mut lua_State, code: &[u8], name: &CStr) -> i32 {
    // SAFETY: `luaL_loadbuffer` is a protected call.
    unsafe { luaL_loadbuffer(lua, code.as_ptr().cast(), code.len(), name.as_ptr()) }
}

/// Returns the bytecode of the function on top of the stack, unless it exceeds `bytes_max`.
unsafe fn dump(lua: *mut lua_State, bytes_max: usize) -> Option<Vec<u8>> {
    unsafe extern "C-unwind" fn append(
        _: *mut lua_State,
        bytes: *const c_void,
        length: usize,
        output: *mut c_void,
    ) -> i32 {
        // SAFETY: `dump` passes its `output`, and Lua passes `length` valid bytes.
        unsafe {
            let (bytecode, bytes_max) = &mut *output.cast::<(Vec<u8>, usize)>();
            if length > 0 {
                bytecode.extend_from_slice(std::slice::from_raw_parts(bytes.cast(), length));
            }
            (bytecode.len() > *bytes_max).into()
        }
    }
    let mut output = (Vec::new(), bytes_max);
    // SAFETY: dumping allocates nothing in Lua, and raises no error.
    let status = unsafe {
        lua_dump(lua, append, (&raw mut output).cast(), /* strip */ 0)
    };
    (status == 0).then_some(output.0)
}

unsafe extern "C" fn allocate(
    callback_state: *mut c_void,
    block: *mut c_void,
    old_size: usize,
    new_size: usize,
) -> *mut c_void {
    // SAFETY: `callback_state` is the pointer that was passed to `lua_newstate`. The arena is never
    // borrowed across a call that allocates.
    unsafe {
        (*callback_state.cast::<CallbackState>())
            .arena
            .resize(block.cast(), old_size, new_size)
            .cast()
    }
}

/// Called by the cost meter to charge the work that it has counted. Returns true if the script may
/// continue, and false to make the meter abort it.
unsafe extern "C" fn charge_callback(callback_state: *mut c_void) -> bool {
    let callback_state = callback_state.cast::<CallbackState>();
    // SAFETY: this runs only within `Sandbox::run_metered`. The only other user of `running` is
    // `dispatch_host_call`, which takes the pointer out and leaves null in the meantime.
    unsafe {
        let running = (*callback_state)
            .running
            .cast::<RunningScript<'_>>()
            .as_mut();
        running.is_none_or(|running| {
            running
                .charge_and_run(&(*callback_state).arena, |_| Ok(()))
                .is_ok()
        })
    }
}

/// Calls the host with the arguments on the Lua stack, and stores its return values in `results`.
/// On failure, stores the error message there and returns false. Never exits by `longjmp`.
unsafe fn dispatch_host_call(lua: *mut lua_State, callback_state: *mut CallbackState) -> bool {
    // SAFETY: reading values allocates nothing in Lua, and `charge_callback` never aborts while
    // `running` is null. The borrowed values do not outlive this call.
    unsafe {
        let running = replace(&mut (*callback_state).running, null_mut());
        debug_invariant!(
            !running.is_null(),
            "only a running script may call the host"
        );
        let outcome = (*running.cast::<RunningScript<'_>>()).charge_and_run(
            &(*callback_state).arena,
            |host| {
                let mut values = Vec::with_capacity(lua_gettop(lua) as usize);
                for stack_index in 1..=lua_gettop(lua) {
                    values.push(Value::read(lua, stack_index, DEPTH_MAX, host)?);
                }
                match &values[..] {
                    [Value::Text(name), args @ ..] => host.call(name, args),
                    _ => script_error("no such function"),
                }
            },
        );
        (*callback_state).running = running;
        let succeeded = outcome.is_ok();
        (*callback_state).results = match outcome {
            Ok(results) => results,
            Err(HostFailure::Raise(message)) => vec![Value::text(message)],
            // The script never sees this message, because `call_host` aborts it first.
            Err(HostFailure::Abort) => vec![Value::text("")],
        };
        succeeded
    }
}

/// The prelude's `host(name, …)` function.
unsafe extern "C-unwind" fn call_host(lua: *mut lua_State) -> i32 {
    // SAFETY: the prelude calls this function only while a script runs. Stack space is reserved
    // first. No local value has a destructor.
    unsafe {
        // Reading a table takes two slots, a key and a value, per level of nesting. Other values
        // take none, so a call can have as many of them as `unpack` can return.
        if (1..=lua_gettop(lua)).any(|index| lua_type(lua, index) == LUA_TTABLE) {
            luaL_checkstack(lua, 2 * DEPTH_MAX, c"too many arguments".as_ptr());
        }
        let mut callback_state = null_mut();
        lua_getallocf(lua, &mut callback_state);
        let callback_state = callback_state.cast::<CallbackState>();
        let succeeded = dispatch_host_call(lua, callback_state);
        // If the host call has set `abort_reason`, `charge_callback` now returns false, and the
        // meter jumps out of the script.
        meter::charge_pending();
        lua_settop(lua, 0); // makes room for the results, which do not borrow from the arguments
        let results = &(*callback_state).results;
        for result in results {
            result.push(lua);
        }
        if !succeeded {
            lua_error(lua);
        }
        results.len() as i32
    }
}
