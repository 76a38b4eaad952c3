//! SQL fragments that many templates share. In a fragment about tables, `@` is the first alias and `#` the second.

pub const PHRASES: &[(&str, &str)] = &[
    ("join", "[JOIN|JOIN|JOIN|LEFT JOIN|LEFT JOIN|RIGHT JOIN]"),
    // Join types after which the result can still be sorted by the preceding tables' columns.
    ("onward", "[JOIN|JOIN|LEFT JOIN]"),
    ("direction", "[|| DESC| DESC| ASC]"),
    (
        "limit",
        "LIMIT [1|2|3|3|5|8|20|1, 2|2, 5|3 OFFSET 1|4 OFFSET 3|[0|1000|1000 OFFSET 2|5 OFFSET 12]]",
    ),
    (
        "lock",
        "[FOR UPDATE|FOR UPDATE SKIP LOCKED|FOR UPDATE SKIP LOCKED|FOR UPDATE NOWAIT|FOR SHARE|LOCK IN SHARE MODE]",
    ),
    ("not", "[||NOT ]"),
    // Conditions that most counts and sums satisfy.
    ("enough", "[> 0|> 1|>= 1|<> 1|< 3|<= 49|BETWEEN 1 AND 10]"),
    (
        "where",
        "[| WHERE {@.filter}| WHERE {@.filter}|[ WHERE 1=1| WHERE 1=1 AND {@.filter}| WHERE {@.few}| WHERE {@.recent}]]",
    ),
    (
        "few",
        "[{@.key} = {@.value}|{@.key} IN ({@.value}, {@.value2}, {@.value3})|{@.key} IN ({@.value}, {@.value2}, {@.value3})]",
    ),
    // Conditions relative to the current time. No stored value is near these bounds, so the clock does not matter.
    (
        "recent",
        "{@.moment} [> NOW() - INTERVAL 200 YEAR|< NOW() + INTERVAL 200 YEAR|>= CURDATE() - INTERVAL 70000 DAY]",
    ),
    (
        "list",
        "[{@.any}|{@.any}|{@.key}, {@.any}|{@.primary}|@.*|{@.any}, {@.sort2}]",
    ),
    ("link", "{@.for.#} = {#.for.@}"),
    ("match", "[{@.tie.#}|{#.tie.@}|{@.link.#}]"),
    (
        "on",
        "[{@.match.#}|{@.match.#}|{@.match.#}|{@.match.#}|{@.match.#} AND [{@.filter3}|{#.filter3}]\
        |[{@.tie.#} AND {@.link.#}|{@.for.#} <=> {#.for.@}|({@.tie.#} OR {@.link.#})|{@.tie.#} AND {@.number} <= {#.number}]]",
    ),
    // The table itself, or a derived table with some of its rows under the same alias.
    (
        "source",
        "[{@}|{@}|{@}|(SELECT * FROM {@} WHERE {@.filter4}) @|(SELECT * FROM {@} ORDER BY {@.order2} {limit}) @]",
    ),
    (
        "sort",
        "[{@.any2}|{@.any2}|{@.any2}|{@.any2} IS NULL|{@.number2} % 3|COALESCE({@.number2}, 2)|LOWER({@.text})|LENGTH({@.text})\
        |DATE({@.moment})|CASE WHEN {@.filter5} THEN 0 ELSE 1 END]",
    ),
    // A sort order that leaves no ties between rows of the table.
    (
        "order",
        "[|{@.sort}{direction}, |{@.sort}{direction}, ][{@.primary}|{@.backwards}]",
    ),
    (
        "group",
        "[{@.any3}|{@.any3}|{@.number3}|{@.number3} % 3|DATE({@.moment})|YEAR({@.moment})|SUBSTRING({@.text}, 1, 1)\
        |CASE WHEN {@.number3} > 2 THEN 'many' WHEN {@.number3} > 0 THEN 'few' END]",
    ),
    // Expressions of many types, in which no two different values compare as equal.
    (
        "computed",
        "[DATE({@.moment})|DATE_FORMAT({@.moment}, '%Y-%m')|YEAR({@.moment} - INTERVAL 500 YEAR)|TIME({@.moment})|LAST_DAY({@.moment})|HEX({@.text})\
        |CAST({@.text} AS BINARY)|CONCAT({@.number4}, 'é')|{@.number4} / 3|{@.number4} DIV 2|{@.number4} & 6|{@.number4} * 1e0|({@.filter7})\
        |JSON_EXTRACT(JSON_OBJECT('n', {@.number4}), '$.n')|JSON_UNQUOTE(JSON_EXTRACT(JSON_OBJECT('n', {@.number4}), '$.n'))]",
    ),
    (
        "amount",
        "[IF({@.filter8}, {@.number5}, 0)|CASE WHEN {@.filter8} THEN 1.5 END|{@.number5} / 4|LENGTH({@.text})|COALESCE({@.number5}, 1)]",
    ),
    // An aggregate that is an exact number.
    (
        "sum",
        "[COUNT(*)|COUNT(*)|COUNT({@.any4})|SUM({@.number})|SUM({@.number})|AVG({@.number})|MIN({@.number})|MAX({@.number})\
        |COUNT(DISTINCT {@.key})|COUNT(DISTINCT {@.any4})|SUM(DISTINCT {@.number})|SUM({@.filter6})]",
    ),
    (
        "summary",
        "[{@.sum2}|{@.sum2}|MAX({@.moment})|AVG(DISTINCT {@.number})|COUNT(DISTINCT {@.primary})|COALESCE(SUM({@.number}), 0)\
        |SUM({@.number}) / COUNT(*)|GROUP_CONCAT([|DISTINCT ]{@.number} ORDER BY {@.number}{direction}[| SEPARATOR ';'])]",
    ),
    ("rank", "[ROW_NUMBER|ROW_NUMBER|RANK|DENSE_RANK]()"),
    (
        "partition",
        "[PARTITION BY {@.keys}|PARTITION BY {@.keys}|PARTITION BY {@.key}, {@.group}|PARTITION BY {@.group}|]",
    ),
    // A condition on the first table, with a subquery on the second.
    (
        "asks",
        "[{not}EXISTS (SELECT [1|*] FROM {#} WHERE {@.on.#}[| AND {#.filter}])\
        |{@.for.#} {not}IN (SELECT {#.for.@} FROM {#}{#.where})]",
    ),
];
