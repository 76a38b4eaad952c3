//! Templates for groups and windows that are entirely in one shard, and for those that span shards.

pub const GROUPS: &[&str] = &[
    // Groups by the sharding key.
    "SELECT {a.keys}, {a.sum} AS n, {a.summary} FROM {a}{a.where} GROUP BY {a.keys}[| HAVING [n|{a.sum}|{a.sum3}] {enough}]\
        [| ORDER BY [n|{a.sum}|{a.sum3}]{direction}, {a.keys} {limit}]",
    "SELECT {a.key} AS k, {a.group} AS g, {a.sum} AS n FROM {a}{a.where} GROUP BY [k, g|1, 2|{a.group}, {a.key}][| HAVING n {enough}] \
        ORDER BY [3{direction}, 1, 2|g{direction}, k|n DESC, k, g][| {limit}]",
    "SELECT {a.keys}, {b.sum} AS n, {b.summary} FROM {a} {join} {b} ON {a.on.b}[{a.where}|{b.where}] GROUP BY {a.keys}\
        [| HAVING n {enough}][| ORDER BY n{direction}, {a.keys} {limit}]",
    "SELECT [|DISTINCT ]{a.sum} AS n FROM {a}{a.where} GROUP BY {a.keys}[| ORDER BY n{direction} {limit}]",
    // The NULLs of an outer join form one group, of rows from all shards.
    "SELECT {b.key}, {a.sum} AS n FROM {a} LEFT JOIN {b} ON {a.tie.b} AND {b.filter} GROUP BY {b.key}[| HAVING n {enough}]\
        [| ORDER BY n DESC, 1 {limit}]",
    "SELECT DISTINCT {b.key}[|, {a.number} % 2] FROM {a} LEFT JOIN {b} ON {a.tie.b} AND {b.filter}",
    // Groups also span shards if an expression makes different keys equal.
    "customer/orders/item: SELECT [{a.key} % 3|{a.key} > 2|SIGN({a.key})] AS g, {a.summary} FROM {a} GROUP BY [g|1][| ORDER BY g {limit}]",
    "person/session: SELECT COUNT(*) AS n FROM {a} GROUP BY [{a.key} COLLATE utf8mb4_general_ci|LOWER({a.key})|{a.key}] \
        ORDER BY n DESC[| {limit}]",
    "SELECT {a.key}, {a.sum} FROM {a}[| JOIN {b} ON {a.tie.b}]{a.where} GROUP BY {a.key} WITH ROLLUP",
    "SELECT [{a.group}|{a.any}|{a.computed}] AS g, [{a.sum}|MAX('ab')|'total'|{a.summary}] FROM {a}[| JOIN {b} ON {a.on.b}]{a.where} GROUP BY g WITH ROLLUP \
        [UNION|UNION ALL|EXCEPT] SELECT {c.any}, {c.any2} FROM {c}{c.where}",
    "SELECT {c.any}, {c.any2}, 1 FROM {c}{c.where} UNION [|ALL ]SELECT {a.any} AS g, {a.number} % 2 AS h, {a.sum} FROM {a}{a.where} \
        GROUP BY g, h WITH ROLLUP",
    // Groups by a column other than the sharding key.
    "SELECT {a.group} AS g, {a.sum} AS n, {a.summary} FROM {a}{a.where} GROUP BY [g|1|{a.group}][| HAVING [n|{a.sum3}] {enough}]\
        [| ORDER BY [n{direction}, g|2 DESC, 1|g{direction}|{a.sum3}, 1][| {limit}]]",
    "SELECT {a.group}, {b.summary} FROM {a} {join} {b} ON {a.on.b}[{a.where}|{b.where}] GROUP BY [1|{a.group}]\
        [| HAVING {a.sum} {enough}][| ORDER BY [|{b.sum} DESC, ]1 {limit}]",
    "SELECT {a.group} AS g, {c.group} AS h, {b.sum} AS n FROM {a} {onward} {b} ON {a.tie.b} {onward} {c} ON {b.on.c}{c.where} \
        GROUP BY g, h[| ORDER BY n{direction}, g, h {limit}]",
    "SELECT {a.sum} AS n FROM {a}[| JOIN {b} ON {a.tie.b}] GROUP BY {a.group} ORDER BY n{direction}[| {limit}]",
    "country: SELECT a.id, {b.summary}, COUNT({b.key}) FROM {a} {join} {b} ON {a.on.b} GROUP BY a.id[| ORDER BY 3 DESC, 1 {limit}]",
    // An alias with the same name as a column. Each clause has its own rule for resolving the name.
    "orders/item: SELECT a.customer_id % 3 AS customer_id, {a.sum} AS n FROM {a} GROUP BY [customer_id|1|a.customer_id % 3]\
        [| ORDER BY customer_id{direction}, n {limit}]",
    "orders: SELECT a.id AS customer_id, COUNT(*) AS n FROM {a} GROUP BY [1|a.id|id][| ORDER BY customer_id{direction} {limit}]",
    "orders: SELECT a.customer_id, [SUM|MAX](a.id) AS id FROM {a} GROUP BY customer_id HAVING [id|MIN(id)] {enough} \
        ORDER BY id{direction}, 1 {limit}",
    "account/member: SELECT COUNT(*) AS total FROM {a} GROUP BY a.total[| HAVING total {enough}] ORDER BY total{direction} {limit}",
    // Aggregates without GROUP BY, which return one row even for empty input.
    "SELECT {a.summary}, {b.sum}, COUNT(DISTINCT [{a.key}|{b.key}]) FROM {a} {join} {b} ON {a.on.b}[{a.where}|{b.where}]\
        [||| HAVING COUNT(*) {enough}]",
    "SELECT COUNT(DISTINCT {a.key}), COUNT(DISTINCT {a.any}), AVG({a.number}) FROM {a} WHERE [{a.filter}|{a.few}|{a.asks.b}|1 = 0]",
    // HAVING with subqueries.
    "SELECT [{a.key}|{a.group}] AS g, {a.sum} AS n FROM {a} GROUP BY g HAVING n [>|<=|<>] (SELECT [{b.sum}|MIN({b.number})] FROM {b}{b.where})\
        [| ORDER BY n{direction}, g {limit}]",
    "SELECT {a.for.b} AS g, COUNT(*) AS n FROM {a} GROUP BY g HAVING [g {not}IN (SELECT {b.for.a} FROM {b}{b.where})\
        |n >= (SELECT COUNT(*) FROM {b} WHERE {b.for.a} = g)]",
    "SELECT {a.key}, COUNT(*) FROM {a} GROUP BY {a.key} HAVING COUNT(*) >= [ALL (SELECT COUNT(*) FROM {a} GROUP BY {a.key})\
        |(SELECT AVG(x.n) FROM (SELECT COUNT(*) AS n FROM {a} GROUP BY {a.key}) x)]",
    // Window functions.
    "SELECT {a.primary}, [{rank}|SUM({a.number})|LAG({a.number})|COUNT(*)] OVER ({a.partition} ORDER BY {a.order}) AS w FROM {a}{a.where}\
        [| ORDER BY w{direction}, {a.primary} {limit}]",
    "SELECT {a.primary}, COUNT(*) OVER (PARTITION BY {a.keys}) AS w, {rank} OVER v AS r FROM {a}{a.where} \
        WINDOW v AS ({a.partition2} ORDER BY {a.order})",
    "SELECT {a.list}, a.r FROM (SELECT a.*, {rank} OVER ({a.partition} ORDER BY {a.order}) AS r FROM {a}{a.where}) a \
        WHERE a.r [= 1|<= 2|<= 2|> 1][| AND {a.filter2}][| ORDER BY {a.order2} {limit}]",
    "SELECT {a.list}, {b.any}, b.r FROM {a} {onward} (SELECT b.*, ROW_NUMBER() OVER ({b.partition} ORDER BY {b.order}) AS r FROM {b}) b \
        ON {a.match.b} AND b.r [= 1|<= 2]{a.where}",
    "SELECT {a.key}, {b.key}, [COUNT(*)|SUM({a.number})] OVER ([{a.partition}|{b.partition}]) FROM {a} {join} {b} ON {a.on.b}",
    "SELECT {a.key}, COUNT(*), [RANK() OVER (ORDER BY COUNT(*) DESC)|SUM(COUNT(*)) OVER ()] FROM {a}{a.where} GROUP BY {a.key}",
    "SELECT {a.key}, {a.sum} AS n, [{rank}|SUM(COUNT(*))] OVER (PARTITION BY {a.key} ORDER BY {a.group}) AS w FROM {a}{a.where} \
        GROUP BY {a.key}, {a.group}",
    "SELECT {a.group} AS g, SUM({a.sum}) OVER (ORDER BY {a.group}) AS w FROM {a}{a.where} GROUP BY {a.group}",
    "WITH x AS (SELECT {a.primary}, {rank} OVER (PARTITION BY {a.group} ORDER BY {a.order}) AS r[||, COUNT(*) OVER () AS m] \
        FROM {a}{a.where}) SELECT * FROM x WHERE r [= 1|= 2|< 3|BETWEEN 2 AND 3|<= 1 OR r > 3]",
    "SELECT {a.group} AS g, GROUP_CONCAT([|DISTINCT ]{b.number} ORDER BY {b.number}), {b.sum} FROM {a} {onward} {b} ON {a.tie.b}{a.where} \
        GROUP BY g",
    // Expressions whose types only a server knows.
    "SELECT {a.computed} AS g, [MIN|MAX|COUNT]({a.computed2}) AS m, [SUM|AVG]({a.amount}) AS n FROM {a}[| JOIN {b} ON {a.tie.b}]{a.where} \
        GROUP BY g",
    "SELECT {a.keys}, [MIN|MAX]({a.computed}) AS m, [MIN|MAX]({a.any}), SUM({a.amount}) AS n, BIT_OR({a.number}) FROM {a}{a.where} \
        GROUP BY {a.keys}[| ORDER BY [n|SUM({a.amount2})|MAX({a.any2})]{direction}, {a.keys} {limit}]",
    "SELECT DISTINCT {a.computed} AS g[|, {a.any}] FROM {a}{a.where}",
    "SELECT DISTINCT [{a.any}|{a.computed}] AS g FROM {a}[| JOIN {b} ON {a.tie.b}]{a.where} ORDER BY [g|1]{direction} {limit}",
    "SELECT DISTINCT a.* FROM {a} {onward} {b} ON {a.tie.b}{b.where} ORDER BY {a.order} {limit}",
    // COUNT(DISTINCT sharding key), which can be summed over shards unless other clauses split or merge the groups.
    "SELECT {a.group} AS g, COUNT(DISTINCT {a.key}[|, {a.number}]), {a.sum} FROM {a}[| {join} {b} ON {a.tie.b}]{a.where} \
        GROUP BY g[|| WITH ROLLUP]",
    "SELECT [SUM|AVG]({a.number} / [3|7|7e0])[|| * 1000], ROUND(SUM({a.number} / 3), 4) FROM {a}[| JOIN {b} ON {a.tie.b}]{a.where}",
    // Expressions over AVG, which MySQL computes with more digits than it displays.
    "SELECT [{a.group}|{a.key}] AS g, [|ROUND(AVG({a.number}) * 100, 2), ]AVG({a.number})[| * 1000000| * 0.5 + 1| - COUNT(*)] AS n \
        FROM {a} GROUP BY g[| HAVING [n|AVG({a.number}) * 3] [=|>|<=] [1|4|1.3333|2.6667]]",
    // Groups in derived tables and common table expressions.
    "SELECT [COUNT(*), AVG(x.n), MAX(x.n)|COUNT(DISTINCT x.n), SUM(x.n)] FROM (SELECT [{a.key}|{a.group}] AS g, {a.sum} AS n \
        FROM {a}[| {join} {b} ON {a.on.b}]{a.where} GROUP BY g[| HAVING n {enough}]) x",
    "SELECT x.n, COUNT(*) AS m FROM (SELECT {a.key} AS k, COUNT({b.key}) AS n FROM {a} LEFT JOIN {b} ON {a.on.b} GROUP BY {a.key}) x \
        GROUP BY x.n[| ORDER BY m DESC, x.n {limit}]",
    "SELECT [COUNT(*)|COUNT(x.g)] FROM (SELECT DISTINCT [{a.key}|{a.group}] AS g[|, {a.number} AS n] FROM {a}{a.where}) x",
    "SELECT {a.list}, x.n FROM {a} {join} (SELECT {b.for.a} AS k, {b.sum} AS n FROM {b}{b.where} GROUP BY k[| HAVING n {enough}]) x \
        ON x.k = {a.for.b}[{a.where}| WHERE x.n {enough}]",
    "customer/account/member orders/item: SELECT {a.list}, COALESCE(x.n, 0) FROM {a} {onward} (SELECT b.customer_id, {b.sum} AS n \
        FROM {b} GROUP BY b.customer_id[|| ORDER BY n DESC, 1 {limit}]) x ON x.customer_id = a.id{a.where}\
        [| ORDER BY [|x.n DESC, ]{a.order} {limit}]",
    "customer/account orders/item: SELECT a.id, x.n FROM {a} {join} (SELECT [MAX|MIN](b.customer_id) AS customer_id, COUNT(*) AS n \
        FROM {b}[| GROUP BY {b.group}]) x ON x.customer_id = a.id",
    "WITH x AS (SELECT [{a.key}|{a.group}] AS g, {a.sum} AS n FROM {a}{a.where} GROUP BY g) [SELECT COUNT(*), SUM(n) FROM x\
        |SELECT g, n FROM x WHERE n [=|<] (SELECT MAX(n) FROM x)|SELECT * FROM x ORDER BY n DESC, g {limit}\
        |SELECT x.n, y.n FROM x {join} x y ON [x.g = y.g|x.n = y.n] AND y.n {enough}]",
    "WITH x AS (SELECT * FROM {b}{b.where}), y (k, n) AS (SELECT {b.for.a}, {b.sum} FROM x b GROUP BY 1) \
        SELECT {a.list}, y.n FROM {a} {join} y ON y.k = {a.for.b}[{a.where}| WHERE y.n <= (SELECT COUNT(*) FROM x)]",
    "SELECT [COUNT(*)|{a.summary}|{a.list}] FROM (SELECT [|DISTINCT ][*|a.*] FROM {a}{a.where}[|| ORDER BY {a.order}]) a[| WHERE {a.filter2}]",
    "SELECT [*|x.*|x.n * 1000000] FROM (SELECT {a.key}, {a.any} AS v, {a.sum} AS n FROM {a}{a.where} GROUP BY 1, 2) x[| WHERE n {enough}]",
    "SELECT x.k, x.n, COUNT(*) FROM (SELECT {a.key} AS k, {a.sum} AS n FROM {a} GROUP BY k) x JOIN {b} ON {b.number} >= x.n GROUP BY x.k",
    "WITH x (k, n) AS (SELECT {b.key}, {b.sum} FROM {b}{b.where} GROUP BY 1)[|, y AS (SELECT 1)] SELECT {a.list}, x.n \
        FROM {a} {join} x ON x.k = {a.key}[|{a.where}| ORDER BY x.n DESC, x.k, {a.order} {limit}]",
    "WITH x AS (SELECT a.* FROM {a}{a.where}), y AS (SELECT {a.key} AS k, {a.sum} AS n FROM x a GROUP BY k) \
        SELECT [COUNT(*), MAX(n)|*|n, COUNT(*) OVER (PARTITION BY k)] FROM y",
    "SELECT x.k, x.n, y.n FROM (SELECT [{a.key}|{b.key}] AS k, COUNT(*) AS n FROM {a} {onward} {b} ON {a.tie.b} AND {b.filter} GROUP BY k) x \
        {join} (SELECT {c.key} AS k, {c.sum} AS n FROM {c}{c.where} GROUP BY k) y ON y.k = x.k",
    "SELECT x.n, COUNT(*), SUM(x.m) FROM (SELECT {a.number} AS n, 1 AS m FROM {a}{a.where} UNION [ALL |ALL |]\
        SELECT {b.number}, {c.number} FROM {b} JOIN {c} ON {b.on.c}) x GROUP BY x.n[| ORDER BY 2 DESC, 1 {limit}]",
];
