-- What a script sees. Runs once, and returns the function that runs a script.
-- A script may change all of it: the next one begins with the memory as it is at the end of this file.
local host, null = ...

local error, pcall, rawget, select, tonumber, type = error, pcall, rawget, select, tonumber, type
local concat, format, rep, sub = table.concat, string.format, string.rep, string.sub
local floor, max, min, modf = math.floor, math.max, math.min, math.modf
local metatable_of, raw_tostring, raw_unpack = debug.getmetatable, tostring, unpack

-- No files, no code but the script's own.
coroutine, debug, dofile, gcinfo, getfenv, load, loadfile, loadstring, newproxy, print, setfenv = nil
string.dump, string.gfind, table.foreach, table.foreachi = nil

local function offer(library, ...)
  for _, name in ipairs({ ... }) do
    library[name] = function(...) return host(name, ...) end
  end
  return library
end

-- Small enough that no sum of two overflows in C.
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

-- Lua would call the handler on top of a stack that may be full.
function xpcall(run, handler)
  local function handle(ok, ...)
    if ok then return true, ... end
    return false, (select(2, pcall(handler, (...))))
  end
  return handle(pcall(run))
end

-- As in Redis 7, a command that fails is caught as a string.
local function caught(ok, ...)
  local why = not ok and type((...)) == 'table' and rawget((...), 'err')
  if why then return false, why end
  return ok, ...
end
function _G.pcall(...) return caught(pcall(...)) end

-- Numbers instead of addresses.
local names, named = {}, 0
function tostring(value)
  local kind, meta = type(value), metatable_of(value)
  if value ~= value then return 'nan' end
  local has_address = kind == 'table' or kind == 'function' or kind == 'userdata'
  if not has_address or (meta and rawget(meta, '__tostring')) then return raw_tostring(value) end
  if not names[value] then
    named = named + 1
    names[value] = format('%s: 0x%08x', kind, named)
  end
  return names[value]
end

function unpack(list, from, to) return raw_unpack(list, integer(from, 1), integer(to or #list)) end
function string.rep(part, times) return rep(part, integer(times)) end

-- Patterns: patterns.rs searches.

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
  local function pass(first, last, ...)
    if first then from = max(first, last) end
    return captures(s, first, last, ...)
  end
  return function() return pass(host('search', s, pattern, from, false)) end
end

local function gsub(s, pattern, with, most)
  s, pattern, most = text(s), text(pattern), integer(most, 1e9)
  if sub(pattern, 1, 1) == '^' then most = min(most, 1) end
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
  while count < most and replace(host('search', s, pattern, from, false)) do end
  return concat(parts) .. sub(s, copied + 1), count
end
string.gsub = gsub

-- Numbers. Each script draws the same "random" ones, unless it sets a seed.

offer(math, 'acos', 'asin', 'atan', 'atan2', 'cos', 'cosh', 'exp', 'log', 'log10', 'pow', 'sin', 'sinh', 'tan', 'tanh')

local PRIME, drawn = 2147483647, 987654321
function math.randomseed(seed) drawn = (host('tobit', seed) * 69069 + 987654321) % (PRIME - 1) + 1 end
function math.random(from, to)
  drawn = drawn * 48271 % PRIME
  if not from then return drawn / PRIME end
  if not to then from, to = 1, from end
  from, to = floor(from), floor(to)
  if from > to then error("bad argument to 'random' (interval is empty)", 2) end
  return from + floor(drawn / PRIME * (to - from + 1))
end

bit = offer({}, 'tobit', 'bnot', 'bswap', 'band', 'bor', 'bxor', 'lshift', 'rshift', 'arshift', 'rol', 'ror')
function bit.tohex(number, digits)
  digits = integer(digits, 8)
  return sub(format(digits < 0 and '%08X' or '%08x', host('tobit', number) % 4294967296), max(1, 9 - max(digits, -digits)))
end

cjson = offer({ null = null }, 'encode', 'decode')

redis = offer({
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

function redis.error_reply(why)
  why = gsub(why, '^%-', '')
  return { err = find(why, ' ', 1, true) and why or 'ERR ' .. why }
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
  local why = kind == 'table' and rawget(result, 'err') or (kind == 'string' or kind == 'number') and 'ERR ' .. result
  host('fail', type(why) == 'string' and why or 'ERR unknown error')
end
