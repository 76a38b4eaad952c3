//! SQL templates for queries with ORDER BY and LIMIT, and for long sorted results. Rows that tie in the sort order are
//! identical in the result, so that every LIMIT has one correct answer.

pub const PAGES: &[&str] = &[
    "SELECT [|||SQL_CALC_FOUND_ROWS ]{a.list} FROM {a}{a.where} ORDER BY {a.order} {limit}",
    "SELECT {a.sort} AS s, {a.primary} FROM {a}{a.where} ORDER BY [s|1]{direction}, {a.primary}[| {limit}| {limit}]",
    // In ORDER BY, an alias hides a column of the same name, but not in an expression or when the column is qualified.
    "customer/account/member: SELECT a.id % 3 AS id, {a.any} FROM {a} ORDER BY [id|id % 4|a.id]{direction}, a.id {limit}",
    "orders: SELECT a.id AS customer_id, a.customer_id AS id FROM {a}{a.where} ORDER BY customer_id{direction}, id {limit}",
    // ORDER BY uses only one table, and a join drops or repeats that table's rows.
    "SELECT {a.list} FROM {a} {join} {b} ON {a.on.b}[{a.where}|{b.where}] ORDER BY {a.order} {limit}",
    "SELECT {a.list} FROM {b} {join} {a} ON {a.link.b}[{a.where}|{b.where}] ORDER BY {a.order} {limit}",
    "SELECT {a.list} FROM {a} {onward} {b} ON {a.on.b} {onward} {c} ON [{a.on.c}|{b.on.c}]{c.where} ORDER BY {a.order} {limit}",
    "SELECT {a.list} FROM {a} LEFT JOIN {b} ON {a.on.b} WHERE {b.key} IS NULL ORDER BY {a.order} {limit}",
    "SELECT {a.list} FROM {a} WHERE {a.asks.b}[| AND {a.filter}] ORDER BY {a.order} {limit}",
    "orders/item/account customer/member/country/page/setting/office.rate: SELECT {a.list}, {b.list} FROM {a} {join} {b} \
        ON b.id = [{a.key}|{a.number}][{a.where}|{b.where}] ORDER BY {a.order}, b.id {limit}",
    "orders/item/account customer/member/country/page/setting/office.rate: SELECT {a.list}, {b.list} FROM {a} {onward} {b} \
        ON b.id = [{a.key}|{a.number}][{a.where}|{b.where}] ORDER BY {a.order} {limit}",
    // Many rows of the first table tie in the sort order.
    "SELECT {a.number} FROM {a} {join} {b} ON {a.on.b}{b.where} ORDER BY {a.number}{direction} {limit}",
    "SELECT {a.key}, {b.list} FROM {a} {join} {b} ON {a.on.b}{b.where} ORDER BY {a.sort}{direction}, {b.order}, {a.primary} {limit}",
    // ORDER BY and LIMIT combined with GROUP BY or DISTINCT.
    "SELECT {a.primary}, {b.summary} FROM {a} {join} {b} ON {a.on.b}[{a.where}|{b.where}] GROUP BY {a.primary}\
        [|| HAVING {b.sum} {enough}] ORDER BY [{a.primary}|{a.backwards}] {limit}",
    "SELECT {a.primary}, {b.sum} FROM {a} {onward} {b} ON {a.on.b}{b.where} GROUP BY {a.primary}, {a.any} \
        ORDER BY {a.any}{direction}, {a.primary} {limit}",
    "SELECT [|SQL_CALC_FOUND_ROWS ]{a.list} FROM {a} {onward} {b} ON {a.on.b}{b.where} GROUP BY {a.primary} ORDER BY {a.order} {limit}",
    "SELECT DISTINCT {a.primary}, {a.any} FROM {a} {join} {b} ON {a.on.b}{b.where} ORDER BY [|{a.any}{direction}, ]{a.backwards} {limit}",
    "SELECT DISTINCT [{a.number}|{a.key}|{a.group}] FROM {a}[| {join} {b} ON {a.on.b}]{a.where} ORDER BY 1{direction} {limit}",
    // Window functions and HAVING, which must see all rows before the LIMIT.
    "SELECT {a.primary}, [COUNT(*) OVER ()|SUM({a.number}) OVER ({a.partition})] AS w FROM {a}[| JOIN {b} ON {a.on.b}] \
        ORDER BY {a.order} {limit}",
    "SELECT {a.primary}, {b.number} AS n FROM {a} {onward} {b} ON {a.on.b} HAVING n {enough} ORDER BY {a.order}, n {limit}",
    // A LIMIT in a derived table, with outer conditions that must not be pushed into it.
    "SELECT {a.list}, {b.any} FROM (SELECT * FROM {a}{a.where} ORDER BY {a.order} {limit}) a {join} {b} ON {a.on.b}\
        [|{b.where}| WHERE {a.filter2}| ORDER BY {a.order}, {b.order} {limit}]",
    "SELECT [COUNT(*)|{a.summary}|{a.list}] FROM (SELECT * FROM {a} ORDER BY {a.order} {limit}) a{a.where}",
    "SELECT COUNT(*) FROM (SELECT 1 FROM {a}[| {join} {b} ON {a.on.b}]{a.where} {limit}) x",
    "SELECT 1 FROM {a} {join} {b} ON {a.on.b}[{a.where}|{b.where}] {limit}",
    "SELECT {a.list} FROM (SELECT * FROM {a}{a.where} ORDER BY {a.order2} {limit}) a ORDER BY {a.order} {limit}",
    // Sorted results that the router merges from several shards.
    "SELECT [|||SQL_CALC_FOUND_ROWS ]{a.list}, {b.list} FROM {a} {join} {b} ON [{a.tie.b}|{a.on.b}]{a.where} \
        ORDER BY {a.order}, {b.order}[| {limit}| LIMIT 1000 OFFSET [1|3|10]]",
    "SELECT {a.any}, {c.any} FROM {a} {onward} {b} ON {a.tie.b} {onward} {c} ON [{b.tie.c}|{b.on.c}] \
        ORDER BY [|ABS({a.number} % 5) + ABS({b.number} % 7){direction}, ]{b.order}, {a.primary}, {c.primary}[| {limit}| LIMIT 4, 1000]",
    "(SELECT {a.number} AS n, 'first' AS part FROM {a}[| JOIN {b} ON {a.on.b}]{a.where} ORDER BY {a.order} {limit}) UNION ALL \
        (SELECT {c.number}, 'second' FROM {c}{c.where}[| ORDER BY {c.order} {limit}])[| ORDER BY n{direction}, part {limit}]",
    "SELECT MIN({a.number}), MAX([{a.moment}|{a.number2}]) FROM {a}[| {join} {b} ON {a.on.b}]{a.where}",
    // Pages with a large OFFSET, whose bounds the planner finds with a probe query.
    "SELECT [|||SQL_CALC_FOUND_ROWS ]{a.list} FROM {a}[|{a.where}] ORDER BY {a.order} LIMIT [1|2|4|9] OFFSET [0|2|4|5|8|13|21]",
    "SELECT {a.sort}, {a.primary} FROM {a} ORDER BY 1{direction}, {a.primary} LIMIT [0|3|4|6|9|17], [1|3|7|18446744073709551615]",
    "SELECT {a.moment}, {a.primary} FROM {a} ORDER BY {a.moment}{direction}, {a.primary} LIMIT [0|3|4|6|9], [1|3|7]",
    "SELECT {a.list}, {b.list} FROM {a} {join} {b} ON {a.tie.b}[|{a.where}] ORDER BY {a.order}, {b.order} LIMIT [0|3|4|8], [1|2|5]",
    // FOUND_ROWS() counts what is left after groups, HAVING and DISTINCT.
    "SELECT SQL_CALC_FOUND_ROWS DISTINCT {a.number}, {a.number} FROM {a}[| {join} {b} ON {a.on.b}]{a.where} ORDER BY 1{direction} {limit}",
    "SELECT SQL_CALC_FOUND_ROWS {a.primary}, {b.sum} AS s FROM {a} {join} {b} ON {a.on.b} GROUP BY {a.primary}[| HAVING s {enough}] \
        ORDER BY {a.primary}[| {limit}| {limit}]",
    "SELECT SQL_CALC_FOUND_ROWS [COUNT(*)|1] FROM {a}{a.where}[| {limit}]",
    // EXISTS, which needs at most one row from each shard.
    "SELECT [|NOT ]EXISTS (SELECT [*|1|{a.any}] FROM {a}[| {join} {b} ON {a.tie.b}]{a.where})[| AS found]",
    "SELECT {a.list} FROM {a} WHERE [|NOT ]EXISTS (SELECT * FROM {b}{b.where}) ORDER BY {a.order} {limit}",
    // Job queue queries, with locking reads and SKIP LOCKED.
    "SELECT {a.sort} AS s, {a.list} FROM {a}[|| USE INDEX (PRIMARY)]{a.where} ORDER BY [|s, |1 DESC, ]{a.order} {limit} \
        FOR [UPDATE|UPDATE OF a|SHARE] SKIP LOCKED",
    "SELECT {a.list} FROM {a}{a.where} ORDER BY {a.order} {limit} {lock}",
    "SELECT {a.list} FROM {a} {onward} {b} ON {a.on.b}{b.where} ORDER BY {a.order} {limit} [{lock}|{lock}|FOR UPDATE OF a SKIP LOCKED]",
    "SELECT {a.list} FROM {a} WHERE {a.asks.b} ORDER BY {a.order} {limit} {lock}",
];
