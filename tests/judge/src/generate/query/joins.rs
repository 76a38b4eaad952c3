//! SQL templates for joins that run inside each shard, joins for which the router sends one table's keys to the next
//! table's shards, and joins that look like either kind but are not.

pub const JOINS: &[&str] = &[
    // Joins on the sharding keys, or on other columns.
    "SELECT {a.list}, {b.list} FROM {a.source} {join} {b.source} ON {a.on.b}[{a.where}|{b.where}]",
    "SELECT {a.list}, {b.list} FROM {a} {join} {b} ON {a.tie.b} WHERE [{a.few}|{b.few}|{a.filter} AND {b.filter}|({a.few} OR {b.few})]",
    "SELECT {a.list}, {b.any} FROM {a}[,| CROSS JOIN| STRAIGHT_JOIN] {b} WHERE {a.on.b} AND [{a.filter}|{b.filter}|{a.few}]",
    "SELECT {a.any}, {b.any}, {c.any} FROM {a} {join} {b} ON {a.on.b} {join} {c} ON [{a.on.c}|{b.on.c}][{a.where}|{b.where}|{c.where}]",
    "SELECT {a.key}, {b.any}, {c.any}, {d.any} FROM {a} {onward} {b} ON {a.tie.b} {onward} {c} ON {b.link.c} \
        {onward} {d} ON {c.tie.d} WHERE [{a.few}|{a.filter}|{d.few}]",
    "customer orders item: SELECT {a.list}, {b.list}, {c.list} FROM {a} {join} {b} ON b.customer_id = a.id {join} {c} \
        ON [c.customer_id = b.customer_id AND c.order_id = b.id|c.order_id = b.id|c.customer_id = a.id][{a.where}|{c.where}]",
    "orders item: SELECT [*|customer_id, id, order_id] FROM {a} {join} {b} USING (customer_id)\
        [|{a.where}|{b.where}| WHERE customer_id IN (1, 2, 7)]",
    "customer/account account/member/orders/page/country/setting member/customer/place: SELECT id, {a.any}, {b.any}, {c.any} \
        FROM {a} {join} {b} USING (id) {join} {c} USING (id)[|{b.where}| WHERE id IN (1, 2, 3)]",
    "account member: SELECT * FROM {a} [JOIN|LEFT JOIN|RIGHT JOIN] {b} USING ([id|total|label|id, total])[{a.where}|{b.where}]",
    "SELECT id, customer_id, order_id FROM orders NATURAL [|LEFT |RIGHT ]JOIN (SELECT customer_id, order_id FROM item) i",
    "place place: SELECT a.*, {b.primary} FROM {a} {join} {b} ON [{a.tie.b}|a.id = b.id|a.region = b.id AND a.id = b.region\
        |(a.region, a.id) = (b.region, b.id)]{a.where}",
    "person/session/file/device person/session/file/device: SELECT {a.key}, {b.list} FROM {a} {join} {b} ON {a.key} = {b.key}{a.where}",
    "person/session person/session: SELECT {a.key}, {b.key} FROM {a} {join} {b} \
        ON [{a.key} = {b.key} COLLATE utf8mb4_0900_ai_ci|{a.key} COLLATE utf8mb4_general_ci = {b.key}|LOWER({a.key}) = {b.key}]{a.where}",
    // Joins of tables whose equal keys are in different shards, and joins on computed keys.
    "customer/orders page/place/setting/office.rate: SELECT {a.list}, {b.list} FROM {a} {join} {b} ON {a.key} = {b.key}{a.where}",
    "customer/account orders/item: SELECT {a.key}, {b.primary} FROM {a} {join} {b} \
        ON [a.id % 5 = b.customer_id|a.id = b.customer_id % 5|a.id < b.customer_id|NOT (a.id <> b.customer_id)]{a.where}",
    // The unmatched rows of a reference table in an outer join must not be returned once per shard.
    "country: SELECT {a.list}, {b.any} FROM [{a} LEFT JOIN {b}|{b} RIGHT JOIN {a}|{b} LEFT JOIN {a}] ON {a.on.b}[{a.where}|{b.where}]",
    "country/setting/office.rate: SELECT {a.key}, {b.any}, {c.any} FROM {a} {join} {b} ON {a.on.b} {join} {c} ON [{b.tie.c}|{a.tie.c}]",
    // Equalities that follow transitively from others, unless an outer join is in between.
    "SELECT {a.key}, {b.key}, {c.any} FROM {a}, {b}, {c} WHERE {a.tie.b} AND [{b.tie.c}|{b.link.c}] AND [{a.few}|{c.few}|{b.filter}]",
    "SELECT {a.key}, {b.key}, {c.key} FROM {a} LEFT JOIN {b} ON {a.tie.b} AND {b.filter} LEFT JOIN {c} ON [{b.tie.c}|{a.tie.c}]{a.where}",
    "SELECT {a.key}, {b.key}, {c.key} FROM {a} JOIN {b} ON {a.link.b} LEFT JOIN {c} ON {a.tie.c} AND [{b.tie.c}|{a.tie.b}]{a.where}",
    "customer/account orders/item: SELECT {a.key}, {b.primary}, {c.any} FROM {a} LEFT JOIN {b} ON {a.tie.b} AND {b.filter} \
        {onward} {c} ON COALESCE(b.customer_id, 1) = {c.number}",
    "SELECT {a.list}, {b.any} FROM {a} LEFT JOIN {b} ON {a.match.b} AND [{a.few}|{b.few}|{a.filter}|{b.filter}]",
    // Nested outer joins.
    "SELECT {a.any}, {b.key}, {c.any} FROM {a} LEFT JOIN ({b} {join} {c} ON {b.on.c}) ON [{a.on.b}|{a.on.c}][{a.where}|{c.where}]",
    "SELECT {a.key}, {b.any}, {c.key}, {d.any} FROM ({a} {join} {b} ON {a.tie.b}) {join} ({c} {join} {d} ON {c.tie.d}) \
        ON [{a.match.c}|{b.match.d}][{a.where}|{d.where}]",
    "SELECT {a.key}, x.one, x.v FROM {a} LEFT JOIN (SELECT {b.for.a} AS k, 1 AS one, COALESCE({b.number}, 5) AS v FROM {b}{b.where}) x \
        ON x.k = {a.for.b}[| WHERE x.one IS NULL| WHERE x.v > 0|{a.where}]",
    // Anti-joins: rows without a match in the other table.
    "SELECT {a.list} FROM [{a} LEFT JOIN {b}|{b} RIGHT JOIN {a}] ON {a.on.b} WHERE [{b.key}|{b.key}|{b.any}] IS NULL[| AND {a.filter}]",
    "SELECT {a.list}, {c.any} FROM {a} LEFT JOIN {b} ON {a.match.b} AND {b.filter} {onward} {c} ON {a.on.c} WHERE {b.key} IS NULL",
    // Joins in which the router reads a filtered table's join keys first, and uses them to query the other tables.
    "SELECT {b.list} FROM {a} {join} {b} ON {a.link.b} WHERE [{a.few}|{a.filter}|{a.filter} AND {a.filter2}|{a.recent}]",
    "SELECT {a.any}, {b.any} FROM {a} {join} {b} ON {a.link.b} WHERE [{a.filter} AND {b.filter}|{a.few}|({a.filter} OR {b.filter})]",
    "SELECT {c.list} FROM {a} {onward} {b} ON {a.link.b} {onward} {c} ON {b.match.c} WHERE [{a.few}|{a.filter}][| AND {c.filter}]",
    "SELECT {a.key}, {b.key} FROM {a} {join} {b} ON [{a.link.b} AND {a.number} = {b.number}\
        |({a.for.b}, {a.number}) = ({b.for.a}, {b.number})]{a.where}",
    "account/member: SELECT {a.list}, {b.list} FROM {a} {join} {b} ON {a.on.b} \
        WHERE [a.total IN (0, 1, 2, 3)|a.total = 1|a.label IN ('a', 'b', '1', '')|a.label = 'a'|a.total IS NULL]",
    "account/member/session/person account/member: SELECT {a.key}, {b.key} FROM {a} {join} {b} ON b.label = {a.text}{a.where}",
    "customer/orders/item account/member: SELECT {a.primary}, {b.list} FROM {a} {join} {b} ON b.total = {a.number}{a.where}",
    // OR branches that all share the join condition, or all but one.
    "SELECT {a.key}, {b.any} FROM {a}, {b} WHERE ({a.match.b} AND {a.filter} AND {b.filter}) OR ({a.match.b} AND {a.filter2}\
        [| AND {b.filter2}])[|| OR ({a.few} AND {b.few})]",
    "SELECT {a.key}, {b.any} FROM {a} {join} {b} ON {a.match.b} WHERE ({a.few} AND {b.filter}) OR [{b.filter2}|({a.filter} AND {b.few})]",
    // Joins on binary and binary-collated keys run inside each shard, like joins on numbers.
    "session/file/device session/file/device: SELECT {a.key}, COUNT(*), COUNT(DISTINCT {b.key}) FROM {a} {join} {b} ON {b.key} = {a.key} \
        GROUP BY 1",
    // A subquery that joins inside one shard, which may be on another replica set than the outer query's table.
    "SELECT x.n, {c.any} FROM (SELECT {b.sum} AS n FROM {a} {onward} {b} ON {a.tie.b} WHERE {a.key} = {a.value}) x, {c}{c.where}",
    // Locking reads.
    "SELECT {a.list}, {b.any} FROM {a} {onward} {b} ON {a.tie.b}{a.where} ORDER BY {a.order}, {b.order} {limit} [{lock}|FOR UPDATE OF a]",
    "SELECT {a.list} FROM {a} WHERE EXISTS (SELECT 1 FROM {b} WHERE {a.tie.b} {lock})[| {lock}]",
    // Several joins in one statement.
    "SELECT {a.number} AS n, {b.number} AS m FROM {a} {join} {b} ON {a.on.b}{a.where} UNION [ALL |ALL |]\
        SELECT {c.number}, {d.number} FROM {c} {join} {d} ON {c.on.d}{d.where}[| ORDER BY 1{direction}, 2 {limit}]",
    "SELECT {a.list}, {b.any} FROM {a} {onward} {b} ON {a.on.b}{a.where} {lock}",
];
