/** Enough for the fields and values of the largest hash. */
const MAX_REPLY_ELEMENTS = 10_000;
/** The interpreter encodes a reply without growing Lua's stack, which has 20 free slots. */
const MAX_REPLY_DEPTH = 16;

/** The read-only tables that the prelude changes. */
export const PATCHED_TABLES = ["_G", "redis", "string", "struct"];

/**
 * Lua code that runs once, before the sandbox takes its snapshot. Where the interpreter would silently give another
 * result than Redis, mostly because C's `long` has 32 bits in WebAssembly, it corrects that or refuses the script.
 * The isolation of scripts does not depend on it.
 */
export const PRELUDE = `
local format, to_number, log = string.format, tonumber, redis.log

-- The host ends the script when it gets a log message.
local function unsupported(what) log(0, what .. " is not supported in a script") end
local function too_large(limit) log(1, limit) end

function redis.log() end
function redis.replicate_commands() return true end
function redis.setresp(version) if version ~= 2 then unsupported("RESP3") end end

-- The interpreter would keep 14 digits, and a time in microseconds has 16.
local function to_argument(number)
  if number % 1 == 0 and math.abs(number) < 2^63 then return format("%.0f", number == 0 and 0 or number) end
  for digits = 15, 17 do
    local text = format("%." .. digits .. "g", number)
    if digits == 17 or to_number(text) == number then return text end
  end
end

for _, name in ipairs({"call", "pcall"}) do
  local call = redis[name]
  redis[name] = function(...)
    local args, count = {...}, select("#", ...)
    for i = 1, count do
      if type(args[i]) == "number" then args[i] = to_argument(args[i]) end
    end
    return call(unpack(args, 1, count))
  end
end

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
      if not flags:find("[.#]") then
        args[i] = math.modf(number)
        return "%" .. flags .. ".0f"
      end
    elseif not kind:find("[ouxX]") or (number >= 0 and number < 2^32) then return end
    unsupported("formatting a number of more than 32 bits with %" .. flags .. kind)
  end)
  return format(template, unpack(args, 1, select("#", ...)))
end

function tonumber(value, base)
  local number = to_number(value, base)
  if base and base ~= 10 and number and (number >= 2^32 - 1 or string.find(value, "-", 1, true)) then
    unsupported("parsing a number of more than 32 bits in base " .. base)
  end
  return number
end

for name, convert in pairs(struct) do
  struct[name] = function(layout, ...)
    local is_wide = string.find(layout, "[lLT]")
    for bytes in string.gmatch(layout, "[iI](%d+)") do is_wide = is_wide or to_number(bytes) > 4 end
    if is_wide then unsupported("an integer of more than 32 bits in struct." .. name) end
    return convert(layout, ...)
  end
end

local elements = 0
local function to_reply(value, depth)
  local kind = type(value)
  if kind ~= "table" then return (kind == "string" or kind == "number" or kind == "boolean") and value end
  if type(rawget(value, "err")) == "string" then return {err = value.err} end
  if type(rawget(value, "ok")) == "string" then return {ok = value.ok} end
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
  local ok, result = pcall(script)
  if ok or (type(result) == "table" and type(rawget(result, "err")) == "string") then return to_reply(result, 1) end
  local message = tostring(result)
    :gsub("__RLUA_E__:global%-read:(.*)", "Script attempted to access nonexistent global variable '%1'")
    :gsub("__RLUA_E__:command%-arg%-type", "Lua redis lib command arguments must be strings or integers")
  return {err = (message:find("^ERR ") or message:find("^WRONGTYPE ")) and message or "ERR " .. message}
end
`;
