//! One interpreter for each thread that runs scripts, and the three ways in which it calls back: for memory, to count, to the host.
//!
//! Lua raises errors by `longjmp`. So the callbacks do their work in functions that return first, and own nothing themselves.

use std::any::Any;
use std::cell::RefCell;
use std::collections::HashMap;
use std::ffi::{CStr, c_void};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::ptr::null_mut;

use mlua_sys::*;

use super::arena::{Arena, Image};
use super::value::DEPTH_MAX;
use super::{Done, Fault, Host, Value, fail};
use crate::redis::{TOO_COSTLY, refuse};

const PRELUDE: &[u8] = include_bytes!("prelude.lua");
const INSTRUCTION_COST: usize = 8;
/// Instructions are counted in steps of so many.
const STEP: i32 = 100;
/// Of the images of compiled scripts. Beyond it all are forgotten.
const COMPILED_BYTES_MAX: usize = 16 * 1024 * 1024;

thread_local! {
    static SANDBOX: RefCell<Sandbox> = RefCell::new(Sandbox::new());
}

/// As if it were compiled each time: what is kept differs from replica to replica. Long chains of `or` take square time.
pub(in crate::redis) fn cost_of_start(source: &[u8]) -> usize {
    2048 + 4 * source.len() + source.len().pow(2) / 512
}

/// Does it compile?
pub(in crate::redis) fn check(code: &[u8]) -> Done<()> {
    SANDBOX.with_borrow_mut(|sandbox| sandbox.load(code))
}

/// The script takes its input from `host`, and leaves its result there.
pub(in crate::redis) fn run(code: &[u8], host: &mut dyn Host) -> Done<()> {
    SANDBOX.with_borrow_mut(|sandbox| {
        sandbox.load(code)?;
        sandbox.call(host)
    })
}

struct Sandbox {
    lua: *mut lua_State,
    /// Owned. The interpreter has the same pointer.
    shared: *mut Shared,
    /// With the prelude's `main` on the stack; and with a script above it.
    fresh: Image,
    compiled: HashMap<Vec<u8>, Image>,
    compiled_bytes: usize,
}

struct Shared {
    arena: Arena,
    /// A `Running`, during `Sandbox::call`.
    running: *mut c_void,
}

struct Running<'h> {
    host: &'h mut dyn Host,
    /// So much of the arena was counted.
    counted: usize,
    /// On their way to the stack.
    results: Vec<Value<'static>>,
    /// Why the script is being ended.
    end: Option<Result<Fault, Box<dyn Any + Send>>>,
}

impl Sandbox {
    fn new() -> Sandbox {
        let shared = Box::into_raw(Box::new(Shared {
            arena: Arena::new(),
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
            assert_eq!(compile(lua, PRELUDE, c"=library"), Ok(()));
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

    /// Leaves the interpreter as if it had just begun, and compiled this alone.
    fn load(&mut self, code: &[u8]) -> Done<()> {
        // SAFETY: the interpreter does not run, and the images are of its arena.
        unsafe {
            if let Some(image) = self.compiled.get(code) {
                (*self.shared).arena.restore(image);
                return Ok(());
            }
            (*self.shared).arena.restore(&self.fresh);
            if let Err(why) = compile(self.lua, code, c"@user_script") {
                return refuse(format!("Error compiling script (new function): {why}"));
            }
            if self.compiled_bytes > COMPILED_BYTES_MAX {
                (self.compiled, self.compiled_bytes) = (HashMap::new(), 0);
            }
            self.compiled_bytes += code.len() + (*self.shared).arena.used();
            self.compiled
                .insert(code.to_vec(), (*self.shared).arena.image());
        }
        Ok(())
    }

    /// Right after `load`.
    fn call(&mut self, host: &mut dyn Host) -> Done<()> {
        let mut running = Running {
            host,
            counted: 0,
            results: Vec::new(),
            end: None,
        };
        // SAFETY: `main` and the script are on the stack. Callbacks come only within the protected call, while `running` is left alone.
        let status = unsafe {
            running.counted = (*self.shared).arena.used();
            (*self.shared).running = (&raw mut running).cast();
            lua_sethook(self.lua, Some(count), LUA_MASKCOUNT, STEP);
            let status = lua_pcall(self.lua, 1, 0, 0);
            (*self.shared).running = null_mut();
            running.attempt(&mut (*self.shared).arena, |_, _| Ok(Vec::new())); // counts the rest
            (*self.shared).arena.trim();
            status
        };
        match running.end {
            Some(Err(panic)) => resume_unwind(panic),
            Some(Ok(fault)) => Err(fault),
            None if status != 0 => Err(TOO_COSTLY), // `main` catches all that the script raises
            None => Ok(()),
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
    /// Counts new memory, and does `work`, which is told the weight of an instruction. False: `results` is an error to raise.
    fn attempt(
        &mut self,
        arena: &mut Arena,
        work: impl FnOnce(&mut dyn Host, usize) -> Done<Vec<Value<'static>>>,
    ) -> bool {
        if self.end.is_some() {
            return false;
        }
        let done = catch_unwind(AssertUnwindSafe(|| {
            self.host
                .spend(arena.used() - std::mem::replace(&mut self.counted, arena.used()))?;
            match arena.has_refused() {
                true => Err(TOO_COSTLY),
                false => work(self.host, arena.weight()),
            }
        }));
        let is_done = matches!(done, Ok(Ok(_)));
        (self.results, self.end) = match done {
            Ok(Ok(results)) => (results, None),
            Ok(Err(Fault::Error(why))) => (vec![Value::text(why)], None),
            Ok(Err(fault)) => (vec![Value::Nil], Some(Ok(fault))),
            Err(panic) => (vec![Value::Nil], Some(Err(panic))),
        };
        is_done
    }
}

/// Pushes the function. Lua does not verify compiled code, so it gets none.
unsafe fn compile(lua: *mut lua_State, code: &[u8], name: &CStr) -> Result<(), String> {
    if code.starts_with(b"\x1b") {
        return Err("a script must be text".into());
    }
    // SAFETY: the call is protected, and leaves a string when it fails.
    unsafe {
        match luaL_loadbuffer(lua, code.as_ptr().cast(), code.len(), name.as_ptr()) {
            0 => Ok(()),
            _ => Err(CStr::from_ptr(lua_tostring(lua, -1))
                .to_string_lossy()
                .into()),
        }
    }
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

/// Pushes what `work` returns and tells how many values that is, or raises its error. `work` allocates nothing in Lua.
unsafe fn answer(
    lua: *mut lua_State,
    work: impl Copy + FnOnce(&mut dyn Host, usize) -> Done<Vec<Value<'static>>>,
) -> i32 {
    // SAFETY: called by the interpreter within `Sandbox::call`. Nothing here has to be dropped.
    unsafe {
        let mut shared = null_mut();
        lua_getallocf(lua, &mut shared);
        let shared = shared.cast::<Shared>();
        let running = &mut *(*shared).running.cast::<Running<'_>>();
        let is_done = running.attempt(&mut (*shared).arena, work);
        if running.end.is_some() {
            // From now on each instruction fails, so `pcall` does not help.
            lua_sethook(lua, Some(count), LUA_MASKCOUNT, 1);
        }
        for result in &running.results {
            result.push(lua);
        }
        if !is_done {
            lua_error(lua);
        }
        running.results.len() as i32
    }
}

unsafe extern "C-unwind" fn count(lua: *mut lua_State, _: *mut lua_Debug) {
    let cost = STEP as usize * INSTRUCTION_COST;
    // SAFETY: the hook is set by `Sandbox::call` alone.
    unsafe {
        answer(lua, |host, weight| {
            host.spend(cost * weight).map(|()| Vec::new())
        })
    };
}

unsafe extern "C-unwind" fn call_host(lua: *mut lua_State) -> i32 {
    // SAFETY: the prelude calls it only while a script runs. Room on the stack is made first, and the values end with this call.
    unsafe {
        luaL_checkstack(lua, 2 * DEPTH_MAX, c"too many arguments".as_ptr());
        answer(lua, |host, weight| {
            let read = |at| Value::read(lua, at, DEPTH_MAX, host, INSTRUCTION_COST * weight);
            match &(1..=lua_gettop(lua)).map(read).collect::<Done<Vec<_>>>()?[..] {
                [Value::Text(name), args @ ..] => host.call(name, args),
                _ => fail("no such function"),
            }
        })
    }
}
