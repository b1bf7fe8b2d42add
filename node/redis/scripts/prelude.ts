import { REDIS_VERSION } from "../session.ts";

/** Enough for the fields and values of the largest hash. */
const MAX_REPLY_ELEMENTS = 10_000;
/** The interpreter encodes a reply without growing Lua's stack, which has 20 free slots. */
const MAX_REPLY_DEPTH = 16;

/** The read-only tables that the prelude changes. */
export const PATCHED_TABLES = ["_G", "math", "redis", "string", "struct"];

/**
 * Lua code that runs once, before the sandbox takes its snapshot. Where the interpreter would silently give another
 * result than Redis, mostly because C's `long` has 32 bits in WebAssembly, it corrects that or refuses the script.
 * The isolation of scripts does not depend on it.
 */
export const PRELUDE = `
local format, to_number, random, try = string.format, tonumber, math.random, pcall
local log, call = redis.log, redis.pcall

-- The host ends the script when it gets a log message.
local function unsupported(what) log(0, what .. " is not supported in a script") end
local function too_large(limit) log(1, limit) end

function redis.log() end
function redis.replicate_commands() return true end
function redis.setresp(version) if version ~= 2 then unsupported("RESP3") end end
function redis.acl_check_cmd() unsupported("redis.acl_check_cmd") end
function redis.debug() end
function redis.breakpoint() return false end
redis.REPL_NONE, redis.REPL_AOF, redis.REPL_SLAVE, redis.REPL_REPLICA, redis.REPL_ALL = 0, 1, 2, 2, 3
function redis.set_repl(targets) if targets ~= redis.REPL_ALL then unsupported("turning off replication") end end
redis.REDIS_VERSION = "${REDIS_VERSION}"
redis.REDIS_VERSION_NUM = ${REDIS_VERSION.split(".").reduce((sum, part) => 256 * sum + Number(part), 0)}

local BAD_ARGUMENTS = "ERR wrong number or type of arguments"
function redis.status_reply(text) return type(text) == "string" and {ok = text} or {err = BAD_ARGUMENTS} end
function redis.error_reply(text)
  if type(text) ~= "string" then return {err = BAD_ARGUMENTS} end
  text = text:gsub("^%-", "")
  return {err = text:find(" ") and text or "ERR " .. text}
end

-- The interpreter would keep 14 digits, and a time in microseconds has 16. The choice of notation is that of Redis.
local function to_argument(number)
  if number % 1 == 0 and math.abs(number) <= 2^62 then return format("%.0f", number == 0 and 0 or number) end
  local text
  for decimals = 14, 16 do
    text = format("%." .. decimals .. "e", number)
    if to_number(text) == number then break end
  end
  local first, rest, exponent = text:match("^(-?%d)%.(%d-)0*e(.*)")
  if not first then return text end
  local decimals = #rest - exponent
  if decimals <= 0 and decimals > -8 then return first .. rest .. ("0"):rep(-decimals) end
  if decimals > 0 and (decimals < 7 or math.abs(exponent) < 4) then return format("%." .. decimals .. "f", number) end
  return format("%s%s%se%+d", first, rest == "" and "" or ".", rest, exponent)
end

local function is_error(value) return type(value) == "table" and type(rawget(value, "err")) == "string" end

function redis.pcall(...)
  local args = {...}
  for i = 1, select("#", ...) do
    local kind = type(args[i])
    if kind == "number" then args[i] = to_argument(args[i])
    elseif kind ~= "string" then return {err = "ERR Lua redis lib command arguments must be strings or integers"} end
  end
  return call(unpack(args))
end

-- As in Redis 7, a command raises a table, which xpcall passes on and pcall turns into its text.
function redis.call(...)
  local reply = redis.pcall(...)
  if is_error(reply) then error(reply) end
  return reply
end
local function with_error_text(ok, ...)
  if not ok and is_error(...) then return false, (...).err end
  return ok, ...
end
function pcall(...) return with_error_text(try(...)) end

-- "%d" would turn a time in milliseconds into 2147483647.
function string.format(template, ...)
  local args, i = {...}, 0
  template = string.gsub(template, "%%([-+ #%d.]*)(.)", function(flags, kind)
    if kind == "%" then return end
    i = i + 1
    local number = to_number(args[i] or "")
    if not number then return end
    if kind == "d" or kind == "i" then
      if math.abs(number) < 2^31 then return end
      if math.abs(number) < 2^63 and not flags:find("[.#]") then
        args[i] = math.modf(number)
        return "%" .. flags .. ".0f"
      end
    elseif not kind:find("[couxX]") or (number >= 0 and number < 2^32) then return end
    unsupported("formatting a number of more than 32 bits with %" .. flags .. kind)
  end)
  return format(template, unpack(args, 1, select("#", ...)))
end

function tonumber(...)
  local number, value, base = to_number(...), ...
  if base and to_number(base) ~= 10 and number and (number >= 2^32 - 1 or string.find(value, "-", 1, true)) then
    unsupported("parsing a number of more than 32 bits in base " .. base)
  end
  return number
end

function math.random(...)
  for _, bound in ipairs({...}) do
    if math.abs(bound) >= 2^31 then unsupported("a bound of 2^31 or more in math.random") end
  end
  return random(...)
end

-- Redis packs the low bits of an integer that is too large, but the interpreter would pack the largest that fits.
local function packs_wide_integer(layout, ...)
  local values, i = {...}, 0
  for kind in string.gmatch(layout, "[bBhHiIfdcs]") do
    i = i + 1
    local number = kind:find("[bBhHiI]") and to_number(values[i] or "")
    if number and (number >= 2^32 or number < -2^31) then return true end
  end
end

for name, convert in pairs(struct) do
  struct[name] = function(layout, ...)
    local is_wide = string.find(layout, "[lLT]") or (name == "pack" and packs_wide_integer(layout, ...))
    for bytes in string.gmatch(layout, "[iI](%d+)") do is_wide = is_wide or to_number(bytes) > 4 end
    if is_wide then unsupported("an integer of more than 32 bits in struct." .. name) end
    return convert(layout, ...)
  end
end

local elements = 0
local function to_reply(value, depth)
  local kind = type(value)
  if kind ~= "table" then return (kind == "string" or kind == "number" or kind == "boolean") and value end
  if is_error(value) then return {err = value.err:match("^%Z*")} end
  if type(rawget(value, "ok")) == "string" then return {ok = value.ok:match("^%Z*")} end
  if rawget(value, "double") or rawget(value, "map") or rawget(value, "set") or rawget(value, "big_number")
    or rawget(value, "verbatim_string") then unsupported("RESP3") end
  if depth > ${MAX_REPLY_DEPTH} then too_large("${MAX_REPLY_DEPTH} nested tables in its reply") end
  local items = {}
  for i, item in ipairs(value) do
    elements = elements + 1
    if elements > ${MAX_REPLY_ELEMENTS} then too_large("${MAX_REPLY_ELEMENTS} elements in its reply") end
    items[i] = to_reply(item, depth + 1)
  end
  return items
end

-- The source is the last argument.
function __run(seed)
  local script, problem = loadstring(table.remove(ARGV), "@user_script")
  if not script then return {err = "ERR Error compiling script (new function): " .. problem} end
  math.randomseed(seed)
  local ok, result = try(script)
  if ok or is_error(result) then return to_reply(result, 1) end
  local message = tostring(result)
    :gsub("__RLUA_E__:global%-read:(.*)", "Script attempted to access nonexistent global variable '%1'")
  return {err = "ERR " .. message}
end
`;
