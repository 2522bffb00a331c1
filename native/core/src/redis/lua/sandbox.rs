//! The Lua sandbox. Each thread that runs scripts has one interpreter, which calls back into Rust
//! to allocate memory, to charge costs and to call host functions.
//!
//! Lua raises errors with `longjmp`, and the meter aborts scripts the same way. A jump skips Rust
//! destructors, so the callbacks own no values. They do their work in helper functions that return
//! before any jump.

use std::any::Any;
use std::cell::RefCell;
use std::collections::HashMap;
use std::ffi::{CStr, c_void};
use std::mem::replace;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::ptr::null_mut;

use mlua_sys::*;

use super::arena::{Arena, Image};
use super::value::DEPTH_MAX;
use super::{Done, Fault, Host, Value, fail, meter};
use crate::redis::{TOO_COSTLY, refuse};

const PRELUDE: &[u8] = include_bytes!("prelude.lua");
const NOT_COMPILED: &str = "Error compiling script (new function)";
/// Size limit of the cache of compiled scripts. The whole cache is cleared when it is exceeded.
const COMPILED_BYTES_MAX: usize = 16 * 1024 * 1024;

thread_local! {
    static SANDBOX: RefCell<Sandbox> = RefCell::new(Sandbox::new());
}

/// Returns the cost of looking up a script in the cache and resetting the arena.
pub(in crate::redis) fn cost_of_start(source: &[u8]) -> usize {
    2048 + source.len()
}

/// Compiles a script without running it, and returns any compile error.
pub(in crate::redis) fn check(code: &[u8], host: &mut dyn Host) -> Done<()> {
    SANDBOX.with_borrow_mut(|sandbox| sandbox.load(code, host))
}

/// Runs a script. The script gets its arguments from `host` and passes its result to `host`.
pub(in crate::redis) fn run(code: &[u8], host: &mut dyn Host) -> Done<()> {
    SANDBOX.with_borrow_mut(|sandbox| {
        sandbox.load(code, host)?;
        sandbox.call(host)
    })
}

struct Sandbox {
    lua: *mut lua_State,
    /// Owned by the sandbox. The interpreter holds the same pointer as its allocator's user data.
    shared: *mut Shared,
    /// The arena after the prelude has run, with the prelude's `main` function on the stack.
    fresh: Image,
    /// By source code: the arena with the compiled script on the stack above `main`, and the cost
    /// of compiling it.
    compiled: HashMap<Vec<u8>, (Image, usize)>,
    compiled_bytes: usize,
}

struct Shared {
    arena: Arena,
    /// The results of a host call, which `call_host` pushes onto the Lua stack.
    results: Vec<Value<'static>>,
    /// Points to a `RunningScript` during `Sandbox::run_metered`, and is null otherwise.
    running: *mut c_void,
}

struct Running<'h> {
    host: &'h mut dyn Host,
    /// The number of arena bytes that were already charged.
    counted: usize,
    cost: usize,
    /// Set once the script must be aborted: either an error, or the payload of a panic in the host.
    end: Option<Result<Fault, Box<dyn Any + Send>>>,
}

impl Sandbox {
    fn new() -> Sandbox {
        let shared = Box::into_raw(Box::new(Shared {
            arena: Arena::new(),
            results: Vec::new(),
            running: null_mut(),
        }));
        // SAFETY: `shared` lives as long as the interpreter. The unprotected calls can fail only by
        // running out of memory, and the arena is empty.
        unsafe {
            let lua = lua_newstate(allocate, shared.cast());
            lua_gc(lua, LUA_GCSTOP, 0);
            lua_checkstack(lua, 3 * DEPTH_MAX); // grow the stack once, not in every script
            for open in [
                luaopen_base,
                luaopen_table,
                luaopen_string,
                luaopen_math,
                luaopen_debug,
            ] {
                lua_pushcfunction(lua, open);
                lua_call(lua, 0, 0);
            }
            assert_eq!(compile(lua, PRELUDE, c"=library"), 0);
            lua_pushcfunction(lua, call_host);
            lua_pushlightuserdata(lua, null_mut());
            assert_eq!(lua_pcall(lua, 2, 1, 0), 0, "the Lua prelude failed");
            let fresh = (*shared).arena.image();
            Sandbox {
                lua,
                shared,
                fresh,
                compiled: HashMap::new(),
                compiled_bytes: 0,
            }
        }
    }

    /// Resets the interpreter to the state in which it has compiled only this script. A cache hit
    /// is charged the same cost as compiling, because cache contents differ between replicas.
    fn load(&mut self, code: &[u8], host: &mut dyn Host) -> Done<()> {
        if code.starts_with(b"\x1b") {
            // Reject bytecode, because Lua does not verify it.
            return refuse(format!("{NOT_COMPILED}: a script must be text"));
        }
        // SAFETY: the interpreter is not running, and the images belong to its arena. Compiling is
        // a protected call, and leaves a string on the stack if it fails.
        unsafe {
            if let Some((image, cost)) = self.compiled.get(code) {
                (*self.shared).arena.restore(image);
                return host.spend(*cost);
            }
            (*self.shared).arena.restore(&self.fresh);
            let (status, cost) = self.metered(host, |lua| compile(lua, code, c"@user_script"))?;
            if status != 0 {
                let why = CStr::from_ptr(lua_tostring(self.lua, -1)).to_string_lossy();
                return refuse(format!("{NOT_COMPILED}: {why}"));
            }
            if self.compiled_bytes > COMPILED_BYTES_MAX {
                (self.compiled, self.compiled_bytes) = (HashMap::new(), 0);
            }
            self.compiled_bytes += code.len() + (*self.shared).arena.used();
            self.compiled
                .insert(code.to_vec(), ((*self.shared).arena.image(), cost));
        }
        Ok(())
    }

    /// Runs the script. Must directly follow `load`.
    fn call(&mut self, host: &mut dyn Host) -> Done<()> {
        // SAFETY: `main` and the script are on the stack. The next use of the sandbox starts with
        // `load`, which restores the arena.
        let (status, _) = unsafe {
            let done = self.metered(host, |lua| lua_pcall(lua, 1, 0, 0));
            (*self.shared).results.clear();
            (*self.shared).arena.trim();
            done?
        };
        // `main` catches all script errors, so a failure here means that a resource limit was
        // reached.
        (status == 0).then_some(()).ok_or(TOO_COSTLY)
    }

    /// Runs `work` with metering. Returns its status code and the interpreter's cost.
    ///
    /// # Safety
    /// `work` must be a single protected call. After an error, the arena must be restored before
    /// the interpreter is used again.
    unsafe fn metered(
        &mut self,
        host: &mut dyn Host,
        work: impl Fn(*mut lua_State) -> i32,
    ) -> Done<(i32, usize)> {
        let (mut status, shared) = (0, self.shared);
        let mut running = Running {
            host,
            counted: 0,
            cost: 0,
            end: None,
        };
        // SAFETY: the callbacks run only within this block, which does not access `running` while
        // they do.
        unsafe {
            running.counted = (*shared).arena.used();
            (*shared).running = (&raw mut running).cast();
            meter::run(&mut || status = work(self.lua), pay, shared.cast());
            pay(shared.cast()); // charge the remaining cost
            (*shared).running = null_mut();
        }
        match running.end {
            Some(Err(panic)) => resume_unwind(panic),
            Some(Ok(fault)) => Err(fault),
            None => Ok((status, running.cost)),
        }
    }
}

impl Drop for Sandbox {
    fn drop(&mut self) {
        // SAFETY: the pointer came from `Box::into_raw`. The interpreter owns nothing outside the
        // arena, so `lua_close` is not needed.
        drop(unsafe { Box::from_raw(self.shared) });
    }
}

impl Running<'_> {
    /// Charges for the memory and work used since the last call, then runs `work`. On `Err`, the
    /// script must be aborted if `abort_reason` is set. Otherwise the message is raised as a Lua
    /// error.
    fn attempt<T>(
        &mut self,
        arena: &Arena,
        work: impl FnOnce(&mut dyn Host) -> Done<T>,
    ) -> Result<T, String> {
        if self.end.is_none() {
            let owed = meter::take() + arena.used() - replace(&mut self.counted, arena.used());
            self.cost += owed;
            let done = catch_unwind(AssertUnwindSafe(|| {
                self.host.spend(owed)?;
                match arena.has_refused() {
                    true => Err(TOO_COSTLY),
                    false => work(self.host),
                }
            }));
            self.end = match done {
                Ok(Ok(result)) => return Ok(result),
                Ok(Err(Fault::Error(why))) => return Err(why),
                Ok(Err(fault)) => Some(Ok(fault)),
                Err(panic) => Some(Err(panic)),
            };
        }
        Err(String::new())
    }
}

/// Compiles `code`, and pushes the resulting function or an error message.
unsafe fn compile(lua: *mut lua_State, code: &[u8], name: &CStr) -> i32 {
    // SAFETY: `luaL_loadbuffer` is a protected call.
    unsafe { luaL_loadbuffer(lua, code.as_ptr().cast(), code.len(), name.as_ptr()) }
}

unsafe extern "C" fn allocate(
    shared: *mut c_void,
    block: *mut c_void,
    old: usize,
    new: usize,
) -> *mut c_void {
    // SAFETY: `shared` is the pointer that was passed to `lua_newstate`. The arena is never
    // borrowed across a call that allocates.
    unsafe {
        (*shared.cast::<Shared>())
            .arena
            .resize(block.cast(), old, new)
            .cast()
    }
}

unsafe extern "C" fn pay(shared: *mut c_void) -> bool {
    let shared = shared.cast::<Shared>();
    // SAFETY: this runs only within `Sandbox::run_metered`. `dispatch_host_call`, the only other
    // user of `running`, sets the pointer to null while it uses it.
    unsafe {
        let running = (*shared).running.cast::<Running<'_>>().as_mut();
        running.is_none_or(|running| running.attempt(&(*shared).arena, |_| Ok(())).is_ok())
    }
}

/// Calls the host with the arguments on the Lua stack, and stores its return values in `results`.
/// On failure, stores the error message there and returns false. Never exits by `longjmp`.
unsafe fn answer(lua: *mut lua_State, shared: *mut Shared) -> bool {
    // SAFETY: reading values allocates nothing in Lua, and `charge_callback` never aborts while
    // `running` is null. The borrowed values do not outlive this call.
    unsafe {
        let running = replace(&mut (*shared).running, null_mut());
        let done = (*running.cast::<Running<'_>>()).attempt(&(*shared).arena, |host| {
            let read = |at| Value::read(lua, at, DEPTH_MAX, host);
            match &(1..=lua_gettop(lua)).map(read).collect::<Done<Vec<_>>>()?[..] {
                [Value::Text(name), args @ ..] => host.call(name, args),
                _ => fail("no such function"),
            }
        });
        (*shared).running = running;
        let is_done = done.is_ok();
        (*shared).results = done.unwrap_or_else(|why| vec![Value::text(why)]);
        is_done
    }
}

unsafe extern "C-unwind" fn call_host(lua: *mut lua_State) -> i32 {
    // SAFETY: the prelude calls this function only while a script runs. Stack space is reserved
    // first. No local value has a destructor.
    unsafe {
        luaL_checkstack(lua, 2 * DEPTH_MAX, c"too many arguments".as_ptr());
        let mut shared = null_mut();
        lua_getallocf(lua, &mut shared);
        let shared = shared.cast::<Shared>();
        let is_done = answer(lua, shared);
        meter::settle(); // does not return if the script was aborted
        let results = &(*shared).results;
        for result in results {
            result.push(lua);
        }
        if !is_done {
            lua_error(lua);
        }
        results.len() as i32
    }
}
