-- The statements of tests/bench/sharding that sysbench does not come with.

sysbench.cmdline.options = {
  work = {"The name of a function in `works`", ""},
  schemas = {"Send each query to these schemas one by one, separated by blanks", ""},
  first = {"The first id that is inserted", 1},
  tables = {"Unused", 1},
  table_size = {"Rows of sbtest1", 1},
}

local OWNERS, ROWS_OF_OWNER, BULK_ROWS = 200, 50, 1000
local works = {}
local connection, id

local function ask(query)
  if sysbench.opt.schemas == "" then
    connection:query(query:format("sbtest1"))
  end
  for schema in sysbench.opt.schemas:gmatch("%S+") do
    connection:query(query:format("`" .. schema .. "`.sbtest1"))
  end
end

local function insert(into, count, row)
  local rows = {}
  for number = 1, count do
    rows[number] = row(number)
  end
  connection:query("INSERT INTO " .. into .. " VALUES " .. table.concat(rows, ","))
end

function works.index()
  ask("SELECT id, c FROM %s WHERE k = " .. sysbench.rand.uniform(1, sysbench.opt.table_size))
end

function works.newest()
  ask("SELECT id, c FROM %s ORDER BY id DESC LIMIT 10")
end

function works.bulk()
  insert("bulk", BULK_ROWS, function()
    id = id + 1
    return ("(%d,%d,'%060d')"):format(id, id % 1000, id)
  end)
end

function works.accounts()
  insert("account", OWNERS * ROWS_OF_OWNER, function(number)
    return ("(%d,%d,0)"):format(number % OWNERS + 1, math.floor((number - 1) / OWNERS))
  end)
end

function works.owner()
  connection:query("UPDATE account SET balance = balance + 1 WHERE owner = " .. sysbench.rand.uniform(1, OWNERS))
end

function works.row()
  connection:query("UPDATE account SET balance = balance + 1 WHERE n = 0 AND owner = " .. sysbench.rand.uniform(1, OWNERS))
end

function thread_init()
  connection, id = sysbench.sql.driver():connect(), sysbench.opt.first
end

function event()
  works[sysbench.opt.work]()
end
