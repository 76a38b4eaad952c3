//! Templates (see `query/form.rs`) for writes that depend on other tables. Each changes only table a, with the same
//! result under any server plan. DELETEs match few rows, so that later queries still find some.

pub const CHANGES: &[&str] = &[
    "UPDATE {a} {onward} {b} ON {a.on.b} SET {a.set} WHERE [{b.few}|{a.few}|{a.filter} AND {b.filter}]",
    "UPDATE [{a}, {b}|{b}, {a}] SET {a.set} WHERE {a.match.b} AND [{b.few}|{b.filter} AND {a.few}]",
    "UPDATE {a} LEFT JOIN {b} ON {a.on.b} SET {a.set} WHERE {b.key} IS NULL AND {a.filter}",
    "UPDATE {a} JOIN {b} ON {a.on.b} JOIN {c} ON {b.match.c} SET {a.set} WHERE [{c.few}|{c.filter}]",
    "UPDATE {a} SET {a.set} WHERE {a.asks.b} AND [{a.few}|{a.filter}]",
    "UPDATE {a} SET {a.set} WHERE [{a.asks.b}|{a.filter}] ORDER BY {a.order} LIMIT [1|2|5]",
    "UPDATE {a} SET {a.set} WHERE {a.for.b} = (SELECT {b.for.a} FROM {b} WHERE {b.filter} ORDER BY {b.order} LIMIT 1)",
    "UPDATE {a} JOIN (SELECT * FROM {b} ORDER BY {b.order} {limit}) b ON {a.match.b} SET {a.set}",
    // The new value comes from one row of another table.
    "account/member: UPDATE {a} SET a.total = (SELECT COUNT(*) FROM {b} WHERE {a.on.b}) WHERE [{a.few}|{a.filter}]",
    "account/member account/member: UPDATE {a} {onward} {b} ON [b.id = a.id|b.label = a.label] SET a.total = [b.total|b.id] WHERE {a.filter}",
    "account/member orders/item: UPDATE {a} {onward} (SELECT [b.customer_id|{b.number}] AS k, COUNT(*) AS n FROM {b} GROUP BY k) x \
        ON x.k = a.id SET a.total = x.n WHERE {a.filter}",
    "customer/orders/item: UPDATE {a} SET {a.set} WHERE {a.for.b} IN (SELECT {b.for.a} FROM {b}{b.where} UNION [|ALL ]SELECT {b.for.a} FROM {b} \
        WHERE {b.few})",
    "WITH x AS (SELECT {b.for.a} AS k FROM {b}{b.where}) UPDATE {a} SET {a.set} WHERE {a.for.b} IN (SELECT k FROM x)",
    "UPDATE {a} SET {a.field} = IF([EXISTS (SELECT 1 FROM {b} WHERE {a.on.b})|(SELECT COUNT(*) FROM {b} WHERE {a.on.b}) > 1], {a.field}, NULL)\
        [|, {a.set}] WHERE [{a.few}|{a.filter}]",
    // A row that matches several joined rows must change only once.
    "account/member orders/item: UPDATE {a} JOIN {b} ON [{a.tie.b}|a.id = {b.number}] SET a.total = a.total % 5 + 1 WHERE {b.filter}",
    "[DELETE a FROM|DELETE FROM a USING] {a} JOIN {b} ON {a.on.b} WHERE [{a.key} = {a.value}|{b.key} = {b.value} AND {a.filter}]",
    "DELETE a FROM {a} LEFT JOIN {b} ON {a.on.b} WHERE {b.key} IS NULL AND {a.few}",
    "DELETE FROM {a} WHERE {a.asks.b} [AND {a.key} = {a.value}|ORDER BY {a.order} LIMIT [1|2]]",
    "DELETE FROM {a} WHERE ({a.primary}) IN (SELECT * FROM (SELECT {a.primary} FROM {a} ORDER BY {a.order} LIMIT [1|2]) x)",
    // Inserts with duplicate keys are deterministic: ORDER BY decides which row is kept, or the rows are identical.
    "[INSERT IGNORE|INSERT IGNORE|REPLACE] INTO {a.table} SELECT {a.row.b} FROM {b}{b.where} ORDER BY {b.order}[| {limit}]",
    "INSERT IGNORE INTO {a.table} SELECT {a.keyed.b} FROM {b}[{b.where}| JOIN {c} ON {b.on.c}{c.where}| WHERE {b.asks.c}]",
    "customer/account/member customer/account/member: [INSERT IGNORE|REPLACE] INTO {a.table} SELECT {a.keyed.b} FROM {b}{b.where}\
        [ ORDER BY b.id| ORDER BY {b.order} {limit}]",
    "orders/item orders/item/customer: [INSERT IGNORE|REPLACE] INTO {a.table} SELECT {a.row.b} FROM {b} WHERE {b.key} BETWEEN 0 AND 100 \
        AND [{b.filter}|{b.asks.c}] ORDER BY {b.primary}",
    // INSERT ... SELECT that runs inside each shard or in batches. Either of two rows with the same key may be kept.
    "INSERT IGNORE INTO {a.table} SELECT [|DISTINCT ]{a.keyed.b} FROM {b}[|{b.where}| {join} {c} ON {b.tie.c}{c.where}| WHERE {b.asks.c}]",
    "customer/orders/item customer/orders/item/account orders/item/country: INSERT IGNORE INTO {a.table} SELECT [|DISTINCT ]{a.keyed.b} \
        FROM {b}[|{b.where}| {onward} {c} ON {b.tie.c}][| ORDER BY {b.any}{direction}]",
    "orders customer/account: INSERT INTO orders SELECT {a.keyed.b} FROM {b}{b.where} ON DUPLICATE KEY UPDATE orders.id = orders.id",
    "customer/page orders/item: INSERT [IGNORE |]INTO {a.table} (id) SELECT [b.customer_id|b.customer_id|100 + COUNT(*)|MAX(b.customer_id)] FROM {b}\
        [| JOIN {c} ON {b.tie.c}]{b.where} GROUP BY [b.customer_id|b.customer_id, {b.any}][| HAVING {b.sum} {enough}]",
    "orders orders/item/customer: INSERT IGNORE INTO orders (customer_id, id) SELECT [{b.key}|MIN({b.key})], 100 + COUNT(*) FROM {b}{b.where} \
        GROUP BY [{b.key}|{b.any}, {b.key}]",
    "orders item/customer: INSERT IGNORE INTO orders (customer_id, id) SELECT MIN({b.key}), 100 + COUNT(*) FROM {b}[| JOIN {c} ON {b.on.c}]\
        [| GROUP BY {b.any}| GROUP BY {b.any}| GROUP BY {b.group}]",
    "INSERT [IGNORE |]INTO {a.table} SELECT {a.keyed.b} FROM {b} LEFT JOIN {a} ON {a.tie.b} WHERE {a.key} IS NULL AND {b.filter}",
];
