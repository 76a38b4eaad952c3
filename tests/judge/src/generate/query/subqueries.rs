//! Templates for subqueries that are correlated by the sharding key, and for those that need rows of other shards.

pub const SUBQUERIES: &[&str] = &[
    "SELECT {a.list} FROM {a} WHERE {a.asks.b}[| AND {a.filter}| AND {a.few}| OR {a.filter}]",
    "SELECT [{a.list}|{a.summary}] FROM {a} WHERE {a.asks.b} [AND|AND|OR] {a.asks.c}",
    "SELECT {a.list} FROM {a} WHERE {not}EXISTS (SELECT 1 FROM {b} WHERE {a.match.b} AND [{b.asks.c}|{a.asks.c}])",
    "SELECT {a.list} FROM {a} WHERE {not}EXISTS (SELECT 1 FROM {b} {join} {c} ON {b.on.c} WHERE [{a.match.b}|{a.match.c}])",
    "SELECT {a.any}, {b.any} FROM {a} {join} {b} ON {a.on.b} [WHERE|WHERE|AND] [{a.asks.c}|{b.asks.c}]",
    "SELECT {a.list} FROM {a} WHERE {not}EXISTS (SELECT 1 FROM {b} WHERE [{a.tie.b} OR {b.few}|{a.match.b} AND {a.filter}\
        |{a.tie.b} HAVING COUNT(*) {enough}|{a.tie.b} LIMIT 1 OFFSET 1])",
    // IN and NOT IN, where a NULL or an empty result in another shard matters.
    "customer/account/orders/item orders/item/member: SELECT {a.list} FROM {a} WHERE {a.key} {not}IN (SELECT [|DISTINCT ]{b.key} \
        FROM {b}{b.where})[| AND {a.filter}]",
    "SELECT {a.primary}, {a.for.b} {not}IN (SELECT {b.for.a} FROM {b}{b.where}) AS found FROM {a}{a.where}",
    "SELECT {a.list} FROM {a} WHERE ({a.for.b} IN (SELECT {b.for.a} FROM {b}{b.where})) IS [NOT TRUE|NOT FALSE|FALSE|NULL]",
    "customer/account orders/item member/customer: SELECT {a.list} FROM {a} WHERE a.id {not}IN (SELECT c.id FROM {b} \
        LEFT JOIN {c} ON {b.tie.c}{b.where})",
    "customer/account orders/item member/customer: SELECT a.id, b.customer_id, b.customer_id {not}IN (SELECT c.id FROM {c} WHERE {c.few}) \
        FROM {a} LEFT JOIN {b} ON {a.tie.b} AND {b.filter}",
    "orders item: SELECT {a.list} FROM {a} WHERE [(a.customer_id, a.id)|(a.id, a.customer_id)] {not}IN \
        (SELECT b.customer_id, b.order_id FROM {b}{b.where})",
    "SELECT {a.list} FROM {a} WHERE {a.for.b} {not}IN (SELECT {b.for.a} FROM {b} GROUP BY 1 HAVING {b.sum} {enough})",
    "SELECT {a.list} FROM {a} WHERE {a.for.b} {not}IN (SELECT x.k FROM (SELECT {b.for.a} AS k FROM {b} ORDER BY {b.order} {limit}) x)",
    "SELECT {a.list} FROM {a} WHERE {a.number} {not}IN (SELECT {b.number} FROM {b}{b.where} UNION [|ALL ]SELECT {c.number} FROM {c})",
    "SELECT {a.list} FROM {a} WHERE {a.for.b} IN (SELECT {b.for.a} FROM {b} WHERE [{b.asks.c}|{a.tie.b}|{a.number} <= {b.number}])",
    "SELECT {a.list} FROM {a} WHERE {a.number} [= ANY|> ANY|<> ALL|>= ALL] (SELECT {b.number} FROM {b}[{b.where}| WHERE {a.tie.b}])",
    // Scalar subqueries.
    "SELECT {a.list} FROM {a} WHERE {a.for.b} [=|=|<=|<>] (SELECT {b.for.a} FROM {b}{b.where} ORDER BY {b.order} LIMIT 1)",
    "SELECT {a.list} FROM {a} WHERE {a.number} [=|>|<=|<=>] (SELECT [MIN|MAX|AVG]({b.number}) FROM {b}[{b.where}| WHERE {a.match.b}])",
    "orders/item/customer account/member: SELECT {a.list} FROM {a} WHERE {a.key} [=|=|>=] (SELECT [b.id|b.total] FROM {b} \
        WHERE [b.id = [1|2|3]|b.label = ['a'|'b'|'1']])",
    "orders/item: SELECT {a.list} FROM {a} WHERE {a.number} = (SELECT MAX(x.n) FROM (SELECT a.customer_id AS k, {a.number} AS n \
        FROM {a}) x WHERE x.k = a.customer_id)",
    "SELECT {a.list} FROM {a} WHERE (SELECT {b.sum} FROM {b} WHERE {a.on.b}) [{enough}|= 0]",
    "SELECT {a.list} FROM {a} WHERE {a.number} [=|>|<=] (SELECT [3 * |1.5 * |]AVG({b.number})[| - 1] FROM {b}{b.where})",
    "customer/account/orders orders/item: SELECT [{a.list}|{a.summary}] FROM {a} WHERE {a.key} {not}IN (SELECT [{b.key}|{b.key}|MAX({b.key})] \
        FROM {b}{b.where}[| GROUP BY {b.key}| GROUP BY {b.key} HAVING {b.sum} {enough}| GROUP BY {b.key}, {b.group}| GROUP BY {b.key} WITH ROLLUP])",
    // Subqueries in the select list and in ORDER BY.
    "SELECT {a.primary}, (SELECT [AVG({b.number})|MAX({b.computed})] FROM {b} WHERE {a.tie.b}) AS n FROM {a}{a.where}\
        [| ORDER BY n{direction}, {a.order} {limit}]",
    "SELECT {a.list}, (SELECT {b.summary} FROM {b} WHERE {a.on.b}) AS n FROM {a}{a.where}[| ORDER BY {a.order} {limit}]",
    "SELECT {a.primary}, (SELECT {b.sum} FROM {b} WHERE {a.on.b}) AS n, {a.asks.c} AS found FROM {a}[| HAVING n {enough}] \
        ORDER BY [n|found]{direction}, {a.order} {limit}",
    "SELECT {a.list} FROM {a}{a.where} ORDER BY (SELECT {b.sum} FROM {b} WHERE {a.on.b}){direction}, {a.primary}[| {limit}]",
    "SELECT {a.primary}, (SELECT {b.any} FROM {b} WHERE {a.on.b} ORDER BY {b.order} LIMIT 1[|| OFFSET 1]) AS v FROM {a}{a.where}",
    "SELECT {a.key}, {b.key}, (SELECT {c.sum} FROM {c} WHERE {b.match.c}) AS n FROM {a} {join} {b} ON {a.on.b}{a.where}",
    "SELECT SUM([{a.asks.b}|(SELECT COUNT(*) FROM {b} WHERE {a.on.b})]) AS n FROM {a}{a.where}[| GROUP BY {a.group}]",
    "SELECT {a.primary}, x.n FROM {a} {onward} LATERAL (SELECT [{b.sum} AS n FROM {b} WHERE {a.match.b}\
        |{b.number} AS n FROM {b} WHERE {a.match.b} ORDER BY {b.order} LIMIT 2]) x ON TRUE{a.where}",
    // An unqualified column name refers to the innermost table that has such a column.
    "customer/account orders/item: SELECT {a.list} FROM {a} WHERE {not}EXISTS (SELECT 1 FROM {b} WHERE customer_id = id)",
    "customer/account orders: SELECT id, (SELECT COUNT(*) FROM {b.table} a WHERE a.customer_id = a.id) AS n FROM {a}{a.where}",
    // Uncorrelated subqueries.
    "SELECT {a.list} FROM {a} WHERE {not}EXISTS (SELECT 1 FROM {b} WHERE [{b.few}|{b.filter}])[| ORDER BY {a.order} {limit}]",
    "SELECT {not}EXISTS (SELECT [1|*|COUNT(*)] FROM {a}[| {join} {b} ON {a.on.b}]{a.where}) AS found",
    "SELECT (SELECT {a.sum} FROM {a}{a.where}) AS n, (SELECT {b.summary} FROM {b} JOIN {c} ON {b.on.c}) AS m",
    // Common table expressions, including some that have the name of a table.
    "WITH x AS (SELECT * FROM {b}{b.where}[|| ORDER BY {b.order} {limit}]) SELECT {a.list}, (SELECT COUNT(*) FROM x b WHERE {a.on.b}) AS n \
        FROM {a}[| WHERE {a.for.b} {not}IN (SELECT {b.for.a} FROM x b)]",
    "WITH x AS (SELECT * FROM {a}{a.where}), y AS (SELECT a.* FROM x a WHERE {a.asks.b}) SELECT {a.list}, {c.any} \
        FROM y a {join} {c} ON {a.on.c}",
    "WITH orders AS (SELECT [order_id|customer_id] AS customer_id FROM item) SELECT c.id, COUNT(o.customer_id) FROM customer c \
        {join} orders o ON o.customer_id = c.id GROUP BY c.id",
];
