//! The interface between Lua and Rust: a representation of Lua values, and the `ScriptHost` that a
//! script calls with them. Only this file and `sandbox.rs` access the Lua stack.

use std::borrow::Cow;

use mlua_sys::*;

use super::{RedisError, RedisResult, meter};

/// The maximum nesting depth of tables.
pub(super) const DEPTH_MAX: i32 = 128;
/// The cost of passing one value from Lua to Rust.
pub const VALUE_COST: usize = 64;
/// The bits with which a script's NaN is packed. Those of a computed NaN depend on the processor.
pub(super) const NAN_BITS_F64: u64 = 0x7ff8_0000_0000_0000;
pub(super) const NAN_BITS_F32: u32 = 0x7fc0_0000;

pub enum Value<'l> {
    Nil,
    /// `cjson.null`
    Null,
    Boolean(bool),
    Number(f64),
    Text(Cow<'l, [u8]>),
    /// Key-value pairs, in the order of Lua's `next`.
    Table(Vec<(Value<'l>, Value<'l>)>),
    Function,
    /// Stands in for a table that is nested deeper than the `remaining_depth` given to `read`.
    TooDeep,
}

impl<'l> Value<'l> {
    pub fn text(bytes: impl Into<Vec<u8>>) -> Value<'l> {
        Value::Text(Cow::Owned(bytes.into()))
    }

    /// Builds a Lua array: a table with the keys 1, 2, 3 and so on.
    pub fn list(items: impl Iterator<Item = Value<'l>>) -> Value<'l> {
        Value::Table(
            (1..)
                .map(|index: i32| Value::Number(index.into()))
                .zip(items)
                .collect(),
        )
    }

    /// Returns the bytes of a string, or a number formatted with full precision. Returns `None` for
    /// other types.
    pub fn as_bytes(&self) -> Option<Cow<'_, [u8]>> {
        match self {
            Value::Text(text) => Some(Cow::Borrowed(text)),
            Value::Number(number) => Some(Cow::Owned(number.to_string().into())),
            _ => None,
        }
    }

    /// Returns the value as a 1-based array index, if it is a positive integer.
    pub(super) fn as_index(&self) -> Option<usize> {
        match self {
            Value::Number(number) if *number >= 1.0 && number.fract() == 0.0 => {
                Some(*number as usize)
            }
            _ => None,
        }
    }

    /// Reads a value from the Lua stack. Never raises a Lua error.
    ///
    /// # Safety
    /// `stack_index` must be a valid positive index, and the stack must have two free slots for
    /// each level of `remaining_depth`. `'l` must not outlive the script.
    pub(super) unsafe fn read(
        lua: *mut lua_State,
        stack_index: i32,
        remaining_depth: i32,
        host: &mut dyn ScriptHost,
    ) -> RedisResult<Value<'l>> {
        // Also charge the cost that the Lua interpreter has accumulated since the last charge.
        host.charge(VALUE_COST + meter::take_cost())?;
        // SAFETY: each value is read without a type conversion, so Lua allocates nothing. Strings
        // remain valid because garbage collection is disabled.
        unsafe {
            Ok(match lua_type(lua, stack_index) {
                LUA_TNIL => Value::Nil,
                LUA_TLIGHTUSERDATA => Value::Null,
                LUA_TBOOLEAN => Value::Boolean(lua_toboolean(lua, stack_index) != 0),
                LUA_TNUMBER => Value::Number(lua_tonumber(lua, stack_index)),
                LUA_TSTRING => {
                    let mut length = 0;
                    let bytes = lua_tolstring(lua, stack_index, &mut length);
                    Value::Text(Cow::Borrowed(std::slice::from_raw_parts(
                        bytes.cast(),
                        length,
                    )))
                }
                LUA_TTABLE if remaining_depth == 0 => Value::TooDeep,
                LUA_TTABLE => {
                    let mut pairs = Vec::new();
                    lua_pushnil(lua);
                    let key_index = lua_gettop(lua);
                    while lua_next(lua, stack_index) != 0 {
                        let mut read =
                            |stack_index| Value::read(lua, stack_index, remaining_depth - 1, host);
                        pairs.push((read(key_index)?, read(key_index + 1)?));
                        lua_pop(lua, 1);
                    }
                    Value::Table(pairs)
                }
                _ => Value::Function,
            })
        }
    }

    /// Pushes the value onto the Lua stack.
    ///
    /// # Safety
    /// Must run within a protected call. If memory or the cost budget runs out, Lua exits by
    /// `longjmp`, so no calling frame may own a value with a destructor.
    pub(super) unsafe fn push(&self, lua: *mut lua_State) {
        // SAFETY: stack space is reserved first.
        unsafe {
            luaL_checkstack(lua, 1, c"too many results".as_ptr());
            match self {
                Value::Nil | Value::Function | Value::TooDeep => lua_pushnil(lua),
                Value::Null => lua_pushlightuserdata(lua, std::ptr::null_mut()),
                Value::Boolean(boolean) => lua_pushboolean(lua, (*boolean).into()),
                Value::Number(number) => lua_pushnumber(lua, *number),
                Value::Text(text) => lua_pushlstring_(lua, text.as_ptr().cast(), text.len()),
                Value::Table(pairs) => {
                    // Reserving the array part avoids a rehash each time that it would double.
                    let array_part = pairs
                        .iter()
                        .zip(1..)
                        .take_while(|(pair, index)| match pair {
                            (_, Value::Nil) => false,
                            (key, _) => {
                                matches!(key, Value::Number(key) if *key == f64::from(*index))
                            }
                        });
                    lua_createtable(lua, array_part.count() as i32, 0);
                    for (key, value) in pairs {
                        key.push(lua);
                        value.push(lua);
                        // The table is at stack index -3, below the key and the value.
                        lua_rawset(lua, -3);
                    }
                }
            }
        }
    }
}

/// Returns a table's values at the indexes 1 to `count`.
pub fn array_items<'v>(
    pairs: &'v [(Value<'v>, Value<'v>)],
    count: usize,
) -> Vec<Option<&'v Value<'v>>> {
    let mut items = vec![None; count];
    for (key, value) in pairs {
        if let Some(item) = key.as_index().and_then(|index| items.get_mut(index - 1)) {
            *item = Some(value);
        }
    }
    items
}

/// The interpreter's interface to the rest of eraft.
pub trait ScriptHost {
    /// Charges `cost` to the script's budget. See `KeyAccess::charge`.
    fn charge(&mut self, cost: usize) -> RedisResult<()>;
    /// Charges for the interpreter's own work between two calls of the host. This cost does not
    /// count as memory, because the arena has its own limit.
    fn charge_interpreter(&mut self, cost: usize) -> RedisResult<()> {
        self.charge(cost)
    }
    /// Runs the Rust function `name` for `prelude.lua`, which calls it as `host(name, …)`.
    /// `RedisError::Error` is raised as a Lua error, and `RedisError::Abort` aborts the script.
    fn call(&mut self, name: &[u8], args: &[Value<'_>]) -> RedisResult<Vec<Value<'static>>>;
}

/// Raises a Lua error. Unlike `command_error`, it adds no `ERR` prefix.
pub(crate) fn script_error<T>(message: impl Into<String>) -> RedisResult<T> {
    Err(RedisError::Error(message.into()))
}

/// Converts a number or a numeric string. Each argument has already been charged `VALUE_COST` cost
/// units, which pays for parsing as many bytes. Longer strings are rejected, because their work
/// would be unpaid.
pub(super) fn to_number(value: &Value<'_>) -> Option<f64> {
    match value {
        Value::Number(number) => Some(*number),
        Value::Text(text) if text.len() <= VALUE_COST => {
            let text = str::from_utf8(text).ok()?.trim();
            match text.strip_prefix("0x") {
                Some(digits) => Some(u64::from_str_radix(digits, 16).ok()? as f64),
                None => text.parse().ok(),
            }
        }
        _ => None,
    }
}
