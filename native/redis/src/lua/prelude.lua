-- Sets up the global environment of scripts. Runs once, and returns the `main` function that runs a script.
-- A script may modify anything: the interpreter's memory is reset to its state at the end of this file before each run.
local host, null = ...

local error, pcall, rawget, select, tonumber, type = error, pcall, rawget, select, tonumber, type
local concat, format, rep, sub = table.concat, string.format, string.rep, string.sub
local floor, max, min, modf = math.floor, math.max, math.min, math.modf
local metatable_of, raw_tostring, raw_unpack = debug.getmetatable, tostring, unpack

-- Scripts cannot access files or load other code.
coroutine, debug, dofile, gcinfo, getfenv, load, loadfile, loadstring, newproxy, print, setfenv = nil
string.dump, string.gfind, table.foreach, table.foreachi = nil

local function add_host_functions(library, ...)
  for _, name in ipairs({ ... }) do
    library[name] = function(...) return host(name, ...) end
  end
  return library
end

-- Converts an argument to an integer, clamped so that the sum of two cannot overflow a C int.
local function integer(value, default)
  local number = value == nil and default or tonumber(value)
  if not number or number ~= number then error('bad argument (number expected, got ' .. type(value) .. ')', 3) end
  return (modf(max(-1e9, min(number, 1e9))))
end

local function text(value)
  if type(value) == 'string' then return value end
  if type(value) ~= 'number' then error('bad argument (string expected, got ' .. type(value) .. ')', 3) end
  return value .. ''
end

function collectgarbage() return 0 end

-- Calls the handler after unwinding. Lua's own xpcall calls it on top of a stack that may be full.
function xpcall(run, handler)
  local function handle(ok, ...)
    if ok then return true, ... end
    return false, (select(2, pcall(handler, (...))))
  end
  return handle(pcall(run))
end

-- As in Redis 7, pcall returns the error of a failed command as a string.
local function unwrap_error(ok, ...)
  local message = not ok and type((...)) == 'table' and rawget((...), 'err')
  if message then return false, message end
  return ok, ...
end
function _G.pcall(...) return unwrap_error(pcall(...)) end

-- tostring prints a sequence number instead of an object's address.
local labels, label_count = {}, 0
function tostring(value)
  local kind, meta = type(value), metatable_of(value)
  local has_address = kind == 'table' or kind == 'function' or kind == 'userdata'
  if not has_address or (meta and rawget(meta, '__tostring')) then return raw_tostring(value) end
  if not labels[value] then
    label_count = label_count + 1
    labels[value] = format('%s: 0x%08x', kind, label_count)
  end
  return labels[value]
end

function unpack(list, from, to)
  if from == nil and to == nil then return raw_unpack(list) end
  return raw_unpack(list, integer(from, 1), integer(to or #list))
end
function string.rep(part, times) return rep(part, integer(times)) end
function string.format(template, ...) return host('format', text(template), ...) end

-- String patterns. The matcher is in patterns.rs.

local function find(s, pattern, from, is_plain)
  s, from = text(s), from == nil and 1 or integer(from)
  return host('search', s, text(pattern), min(from < 0 and #s + from or from - 1, #s), not not is_plain)
end
string.find = find

local function captures(s, first, last, ...)
  if ... then return ... end
  return first and sub(s, first, last)
end

function string.match(s, pattern, from) return captures(s, find(s, pattern, from)) end

function string.gmatch(s, pattern)
  s, pattern = text(s), text(pattern)
  if sub(pattern, 1, 1) == '^' then pattern = '%' .. pattern end
  local from = 0
  local function advance(first, last, ...)
    if first then from = max(first, last) end
    return captures(s, first, last, ...)
  end
  return function() return advance(host('search', s, pattern, from, false)) end
end

local function gsub(s, pattern, with, max_count)
  s, pattern, max_count = text(s), text(pattern), integer(max_count, 1e9)
  if sub(pattern, 1, 1) == '^' then max_count = min(max_count, 1) end
  local kind = type(with)
  local is_plain = kind ~= 'function' and kind ~= 'table' and not find(with, '%', 1, true)
  local function replacement(whole, ...)
    if kind == 'function' then return with(...) or whole end
    if kind == 'table' then return with[(...)] or whole end
    local found = { [0] = whole, ... }
    return (gsub(with, '%%(.)', function(sign)
      return not tonumber(sign) and sign or found[tonumber(sign)] or error('invalid capture index', 0)
    end))
  end
  local parts, count, from, copied = {}, 0, 0, 0
  local function replace(first, last, ...)
    if not first then return false end
    parts[2 * count + 1] = sub(s, copied + 1, first - 1)
    parts[2 * count + 2] = is_plain and with or replacement(sub(s, first, last), captures(s, first, last, ...))
    count, from, copied = count + 1, max(first, last), last
    return true
  end
  while count < max_count and replace(host('search', s, pattern, from, false)) do end
  return concat(parts) .. sub(s, copied + 1), count
end
string.gsub = gsub

-- Math. math.random takes its numbers from the host, until the script sets a seed.

add_host_functions(math, 'acos', 'asin', 'atan', 'atan2', 'cos', 'cosh', 'exp', 'log', 'log10', 'pow', 'sin', 'sinh', 'tan', 'tanh')

-- With a seed, the generator is POSIX's lrand48, as in Redis. Its state is split into halves, so that products are exact.
local HALF, RANDOM_MAX, high, low = 0x1000000, 0x7fffffff, nil, nil
function math.randomseed(seed)
  seed = host('tobit', (modf(seed))) % 4294967296
  high, low = floor(seed / 256), seed % 256 * 0x10000 + 0x330e
end
local function lrand48()
  local product = low * 0xece66d + 11
  high, low = (high * 0xece66d + low * 0x5de + floor(product / HALF)) % HALF, product % HALF
  return high * 128 + floor(low / 0x20000)
end
function math.random(from, to)
  local fraction = high and lrand48() % RANDOM_MAX / RANDOM_MAX or host('random')
  if not from then return fraction end
  if not to then from, to = 1, from end
  from, to = floor(from), floor(to)
  if from > to then error("bad argument to 'random' (interval is empty)", 2) end
  return from + floor(fraction * (to - from + 1))
end

bit = add_host_functions({}, 'tobit', 'bnot', 'bswap', 'band', 'bor', 'bxor', 'lshift', 'rshift', 'arshift', 'rol', 'ror')
function bit.tohex(number, digits)
  digits = integer(digits, 8)
  return sub(format(digits < 0 and '%08X' or '%08x', host('tobit', number) % 4294967296), max(1, 9 - max(digits, -digits)))
end

cjson = add_host_functions({ null = null }, 'encode', 'decode')

cmsgpack = add_host_functions({}, 'pack', 'unpack')
function cmsgpack.unpack_limit(s, limit, offset) return host('unpack_limit', s, integer(limit), integer(offset, 0)) end
function cmsgpack.unpack_one(s, offset) return host('unpack_limit', s, 1, integer(offset, 0)) end

struct = {
  pack = function(...) return host('struct.pack', ...) end,
  unpack = function(layout, s, position) return host('struct.unpack', layout, text(s), integer(position, 1)) end,
  size = function(layout) return host('struct.size', layout) end,
}

redis = add_host_functions({
  REDIS_VERSION = '7.2.0', REDIS_VERSION_NUM = 0x070200,
  LOG_DEBUG = 0, LOG_VERBOSE = 1, LOG_NOTICE = 2, LOG_WARNING = 3,
  log = function() end,
  replicate_commands = function() return true end,
  pcall = function(...) return (host('command', ...)) end,
  status_reply = function(status) return { ok = text(status) } end,
}, 'setresp', 'sha1hex')

function redis.call(...)
  local reply, has_failed = host('command', ...)
  if has_failed then error(reply) end
  return reply
end

function redis.error_reply(message)
  message = gsub(message, '^%-', '')
  return { err = find(message, ' ', 1, true) and message or 'ERR ' .. message }
end

KEYS, ARGV = false, false
setmetatable(_G, {
  __index = function(_, name) error("Script attempted to access nonexistent global variable '" .. text(name) .. "'", 2) end,
  __newindex = function() error('Attempt to modify a readonly table', 2) end,
})

return function(script)
  KEYS, ARGV = host('input')
  local ok, result = pcall(script)
  if ok then return host('return', result) end
  local kind = type(result)
  local message = kind == 'table' and rawget(result, 'err') or (kind == 'string' or kind == 'number') and 'ERR ' .. result
  host('fail', type(message) == 'string' and message or 'ERR unknown error')
end
