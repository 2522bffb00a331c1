//! One interpreter for each thread that runs scripts, and the three ways in which it calls back: for memory, to count, to the host.
//!
//! Lua raises errors by `longjmp`, and is ended by it. So the callbacks do their work in functions that return first, and own nothing themselves.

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
/// Of the images of compiled scripts. Beyond it all are forgotten.
const COMPILED_BYTES_MAX: usize = 16 * 1024 * 1024;

thread_local! {
    static SANDBOX: RefCell<Sandbox> = RefCell::new(Sandbox::new());
}

/// Of finding a script, and setting the arena back.
pub(in crate::redis) fn cost_of_start(source: &[u8]) -> usize {
    2048 + source.len()
}

/// Does it compile?
pub(in crate::redis) fn check(code: &[u8], host: &mut dyn Host) -> Done<()> {
    SANDBOX.with_borrow_mut(|sandbox| sandbox.load(code, host))
}

/// The script takes its input from `host`, and leaves its result there.
pub(in crate::redis) fn run(code: &[u8], host: &mut dyn Host) -> Done<()> {
    SANDBOX.with_borrow_mut(|sandbox| {
        sandbox.load(code, host)?;
        sandbox.call(host)
    })
}

struct Sandbox {
    lua: *mut lua_State,
    /// Owned. The interpreter has the same pointer.
    shared: *mut Shared,
    /// With the prelude's `main` on the stack; and with a script above it.
    fresh: Image,
    /// Each with the cost of compiling it.
    compiled: HashMap<Vec<u8>, (Image, usize)>,
    compiled_bytes: usize,
}

struct Shared {
    arena: Arena,
    /// On their way to the stack.
    results: Vec<Value<'static>>,
    /// A `Running`, during `Sandbox::metered`.
    running: *mut c_void,
}

struct Running<'h> {
    host: &'h mut dyn Host,
    /// So much of the arena was counted.
    counted: usize,
    cost: usize,
    /// Why the script is being ended.
    end: Option<Result<Fault, Box<dyn Any + Send>>>,
}

impl Sandbox {
    fn new() -> Sandbox {
        let shared = Box::into_raw(Box::new(Shared {
            arena: Arena::new(),
            results: Vec::new(),
            running: null_mut(),
        }));
        // SAFETY: `shared` lives as long as the interpreter. Unprotected calls fail only without memory, and the arena is empty.
        unsafe {
            let lua = lua_newstate(allocate, shared.cast());
            lua_gc(lua, LUA_GCSTOP, 0);
            lua_checkstack(lua, 3 * DEPTH_MAX); // else each script would move the stack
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
            assert_eq!(lua_pcall(lua, 2, 1, 0), 0, "the prelude runs");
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

    /// Leaves the interpreter as if it had just begun, and compiled this alone. It costs as much, too: what is kept differs from
    /// replica to replica.
    fn load(&mut self, code: &[u8], host: &mut dyn Host) -> Done<()> {
        if code.starts_with(b"\x1b") {
            return refuse(format!("{NOT_COMPILED}: a script must be text")); // Lua does not verify compiled code
        }
        // SAFETY: the interpreter does not run, and the images are of its arena. Compiling is protected, and leaves a string when it fails.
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

    /// Right after `load`.
    fn call(&mut self, host: &mut dyn Host) -> Done<()> {
        // SAFETY: `main` and the script are on the stack. What comes next begins with `load`.
        let (status, _) = unsafe {
            let done = self.metered(host, |lua| lua_pcall(lua, 1, 0, 0));
            (*self.shared).results.clear();
            (*self.shared).arena.trim();
            done?
        };
        (status == 0).then_some(()).ok_or(TOO_COSTLY) // `main` catches all that the script raises
    }

    /// Returns the status of `work`, and what the interpreter has cost.
    ///
    /// # Safety
    /// `work` is one protected call. After an error the arena has to be restored.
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
        // SAFETY: callbacks come only within `meter::run`, while `running` is left alone.
        unsafe {
            running.counted = (*shared).arena.used();
            (*shared).running = (&raw mut running).cast();
            meter::run(&mut || status = work(self.lua), pay, shared.cast());
            pay(shared.cast()); // the rest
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
        // SAFETY: from `Box::into_raw`. The interpreter holds nothing outside of the arena, so it needs no closing.
        drop(unsafe { Box::from_raw(self.shared) });
    }
}

impl Running<'_> {
    /// Pays for new memory and work, and does `work`. An error is one to raise, unless `end` is set.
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

/// Pushes the function, or why there is none.
unsafe fn compile(lua: *mut lua_State, code: &[u8], name: &CStr) -> i32 {
    // SAFETY: the call is protected.
    unsafe { luaL_loadbuffer(lua, code.as_ptr().cast(), code.len(), name.as_ptr()) }
}

unsafe extern "C" fn allocate(
    shared: *mut c_void,
    block: *mut c_void,
    old: usize,
    new: usize,
) -> *mut c_void {
    // SAFETY: the pointer given to `lua_newstate`; nobody borrows the arena across a call that allocates.
    unsafe {
        (*shared.cast::<Shared>())
            .arena
            .resize(block.cast(), old, new)
            .cast()
    }
}

unsafe extern "C" fn pay(shared: *mut c_void) -> bool {
    let shared = shared.cast::<Shared>();
    // SAFETY: within `Sandbox::metered`. Who else uses `running` takes it away meanwhile.
    unsafe {
        let running = (*shared).running.cast::<Running<'_>>().as_mut();
        running.is_none_or(|running| running.attempt(&(*shared).arena, |_| Ok(())).is_ok())
    }
}

/// Has the host answer the arguments on the stack, into `results`. False: that is an error. Nothing jumps out of here.
unsafe fn answer(lua: *mut lua_State, shared: *mut Shared) -> bool {
    // SAFETY: reading allocates nothing in Lua, and `pay` refuses nothing without `running`. The values end with this call.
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
    // SAFETY: the prelude calls it only while a script runs. Room on the stack is made first. Nothing here has to be dropped.
    unsafe {
        luaL_checkstack(lua, 2 * DEPTH_MAX, c"too many arguments".as_ptr());
        let mut shared = null_mut();
        lua_getallocf(lua, &mut shared);
        let shared = shared.cast::<Shared>();
        let is_done = answer(lua, shared);
        meter::settle(); // a script that is ended gets no further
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
