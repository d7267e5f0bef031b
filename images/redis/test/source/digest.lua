-- Returns the number of keys in the selected database, and a checksum of their values and TTLs.
local call = redis.call

local function pick(reply, wanted)
  local values = {}
  for i = 1, #reply, 2 do
    if wanted:find(' ' .. reply[i] .. ' ', 1, true) then table.insert(values, reply[i + 1]) end
  end
  return values
end

local function sorted(values)
  table.sort(values)
  return values
end

local read = {}
function read.string(key) return redis.sha1hex(call('GET', key)) end
function read.list(key) return call('LRANGE', key, 0, -1) end
function read.set(key) return sorted(call('SMEMBERS', key)) end
function read.zset(key) return call('ZRANGE', key, 0, -1, 'WITHSCORES') end

function read.hash(key)
  local fields = sorted(call('HKEYS', key))
  for i, field in ipairs(fields) do
    fields[i] = {field, call('HGET', key, field), call('HPEXPIRETIME', key, 'FIELDS', 1, field)}
  end
  return fields
end

function read.stream(key)
  local counters = ' last-generated-id max-deleted-entry-id entries-added '
  local parts = {call('XRANGE', key, '-', '+'), pick(call('XINFO', 'STREAM', key), counters)}
  for _, group in ipairs(call('XINFO', 'GROUPS', key)) do
    table.insert(parts, pick(group, ' name consumers last-delivered-id entries-read '))
    for _, entry in ipairs(call('XPENDING', key, group[2], '-', '+', 1000000)) do
      table.insert(parts, {entry[1], entry[2], entry[4]})
    end
  end
  return parts
end

local keys, digest = sorted(call('KEYS', '*')), ''
for _, key in ipairs(keys) do
  local kind = call('TYPE', key).ok
  digest = redis.sha1hex(cjson.encode({digest, key, kind, call('PEXPIRETIME', key),
    read[kind](key)}))
end
return #keys .. ' ' .. digest
