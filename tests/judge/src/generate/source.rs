//! Generates row sources: tables, joins, derived tables and unions.

use super::expression::{Field, Writer};
use super::query::Query;
use super::tables::Table;
use super::values::Class;

const CLASSES: [Class; 3] = [Class::Number, Class::Text, Class::Moment];

impl Writer<'_> {
    fn alias(&mut self) -> String {
        self.aliases += 1;
        format!("a{}", self.aliases)
    }

    pub fn fields_of(&self, table: &Table, alias: &str) -> Vec<Field> {
        let columns = table.columns.iter().enumerate();
        columns
            .filter(|(_, column)| column.kind.is_comparable())
            .map(|(index, column)| Field {
                text: match alias {
                    "" => column.name.to_owned(),
                    alias => format!("{alias}.{}", column.name),
                },
                name: column.name.to_owned(),
                kind: column.kind,
                is_key: index < table.key_count.max(1),
            })
            .collect()
    }

    /// Generates a table reference, with or without an alias.
    pub fn table(&mut self) -> (String, Vec<Field>) {
        let table = self.dice.pick(self.tables).clone();
        match self.dice.below(4) {
            0 => (table.name.to_owned(), self.fields_of(&table, "")),
            1 => (table.path(), self.fields_of(&table, &table.path())),
            _ => {
                let alias = self.alias();
                let fields = self.fields_of(&table, &alias);
                (format!("{} {alias}", table.name), fields)
            }
        }
    }

    fn derived(&mut self, depth: usize) -> (String, Vec<Field>) {
        let mut classes: Vec<Class> = vec![self.class()];
        classes.push(Class::Number);
        let query = if self.dice.chance(25) {
            self.united_of(&classes, depth)
        } else {
            self.select(&[], depth, Some(&classes))
        };
        let alias = self.alias();
        (format!("({}) {alias}", query.sql), fields(&query, &alias))
    }

    fn source(&mut self, depth: usize) -> (String, Vec<Field>) {
        if depth > 0 && self.dice.chance(15) {
            return self.derived(depth - 1);
        }
        let table = self.dice.pick(self.tables).clone();
        let alias = self.alias();
        let fields = self.fields_of(&table, &alias);
        (format!("{} {alias}", table.name), fields)
    }

    pub fn from(&mut self, depth: usize) -> (String, Vec<Field>) {
        let joins = match depth {
            0 => self.dice.below(2),
            _ => *self.dice.pick(&[0, 0, 0, 1, 1, 1, 2, 3]),
        };
        if joins == 0 && self.dice.chance(60) {
            return self.table();
        }
        let (mut sql, mut fields) = self.source(depth);
        for _ in 0..joins {
            let (other, others) = if self.dice.chance(15) {
                let (one, ones) = self.source(0);
                let (two, twos) = self.source(0);
                let on = self.on(&ones, &twos);
                let kind = self.dice.word(&["JOIN", "LEFT JOIN"]);
                (
                    format!("({one} {kind} {two} ON {on})"),
                    [ones, twos].concat(),
                )
            } else {
                self.source(depth)
            };
            let kind = self.dice.word(&[
                "JOIN",
                "JOIN",
                "INNER JOIN",
                "LEFT JOIN",
                "LEFT JOIN",
                "RIGHT JOIN",
                "STRAIGHT_JOIN",
            ]);
            let is_common = |it: &&Field| {
                let is_it = |other: &&Field| other.name == it.name;
                fields.iter().filter(is_it).count() == 1 && others.iter().filter(is_it).count() == 1
            };
            let common: Vec<Field> = fields.iter().filter(is_common).cloned().collect();
            sql = if common.is_empty() || self.dice.chance(75) {
                let on = self.on(&fields, &others);
                format!("{sql} {kind} {other} ON {on}")
            } else {
                let name = self.dice.pick(&common).name.clone();
                format!("{sql} {kind} {other} USING ({name})")
            };
            fields.extend(others);
        }
        (sql, fields)
    }

    pub fn on(&mut self, left: &[Field], right: &[Field]) -> String {
        let keys = |fields: &[Field]| -> Vec<Field> {
            fields.iter().filter(|it| it.is_key).cloned().collect()
        };
        let (ones, others) = (keys(left), keys(right));
        let by_key = !ones.is_empty() && !others.is_empty() && self.dice.chance(65);
        let (one, other) = if by_key {
            (
                self.dice.pick(&ones).clone(),
                self.dice.pick(&others).clone(),
            )
        } else {
            (self.dice.pick(left).clone(), self.dice.pick(right).clone())
        };
        let mut on = format!("{} = {}", one.text, other.text);
        if self.dice.chance(25) {
            let both = [left, right].concat();
            on += &format!(" AND {}", self.condition(&both, 1));
        }
        on
    }

    /// Generates a scalar subquery.
    pub fn scalar(&mut self, outer: &[Field], class: Class) -> String {
        let (from, own) = self.from(0);
        let both = [&own[..], outer].concat();
        let condition = self.condition(&both, 0);
        let value = self.value(&own, class, 0);
        let aggregate = self.dice.word(&["MIN", "MAX"]);
        format!("(SELECT {aggregate}({value}) FROM {from} WHERE {condition})")
    }

    /// Generates a condition with a subquery: EXISTS, IN or a comparison.
    pub fn about_query(&mut self, outer: &[Field]) -> String {
        let (from, own) = self.from(0);
        let both = [&own[..], outer].concat();
        let condition = self.condition(&both, 0);
        let class = self.class();
        let (value, inner) = (self.value(outer, class, 0), self.value(&own, class, 0));
        match self.dice.below(6) {
            0 => format!("EXISTS (SELECT 1 FROM {from} WHERE {condition})"),
            1 => format!("NOT EXISTS (SELECT * FROM {from} WHERE {condition})"),
            2 => format!("{value} NOT IN (SELECT {inner} FROM {from} WHERE {condition})"),
            3 => format!("{value} > ALL (SELECT {inner} FROM {from} WHERE {condition})"),
            _ => format!("{value} IN (SELECT {inner} FROM {from} WHERE {condition})"),
        }
    }

    pub fn united(&mut self) -> Query {
        let count = self.dice.between(1, 3);
        let classes: Vec<Class> = (0..count).map(|_| *self.dice.pick(&CLASSES)).collect();
        let mut query = self.united_of(&classes, 1);
        if self.dice.chance(50) {
            let places: Vec<String> = (1..=count).map(|it| it.to_string()).collect();
            query.sql += &format!(" ORDER BY {}", places.join(", "));
            if self.dice.chance(50) {
                query.sql += &format!(" LIMIT {}", self.dice.below(9));
            }
        }
        query
    }

    fn united_of(&mut self, classes: &[Class], depth: usize) -> Query {
        let mut query = self.select(&[], depth, Some(classes));
        let operators = [
            "UNION",
            "UNION ALL",
            "UNION ALL",
            "UNION DISTINCT",
            "EXCEPT",
            "INTERSECT",
        ];
        for number in 0..self.dice.between(1, 2) {
            let other = self.select(&[], depth, Some(classes));
            // Allow INTERSECT only as the first set operator: MySQL 9.7 crashes on some queries that have it later.
            let known = operators.len() - number;
            let operator = self.dice.word(&operators[..known]);
            query.sql = if self.dice.chance(30) {
                format!("({}) {operator} ({})", query.sql, other.sql)
            } else {
                format!("{} {operator} {}", query.sql, other.sql)
            };
            if operator == "INTERSECT" {
                break;
            }
        }
        query
    }

    pub fn with(&mut self) -> String {
        let classes = [self.class(), Class::Number];
        let first = self.select(&[], 1, Some(&classes));
        let (one, two) = (fields(&first, "w1"), fields(&first, "w2"));
        match self.dice.below(3) {
            0 => format!("WITH w1 AS ({}) SELECT * FROM w1", first.sql),
            1 => {
                let condition = self.condition(&one, 1);
                let sql = &first.sql;
                format!("WITH w1 AS ({sql}) SELECT COUNT(*), MAX(w1.c0) FROM w1 WHERE {condition}")
            }
            _ => {
                let (other, others) = self.source(0);
                let on = self.on(&others, &[one, two].concat());
                let sql = &first.sql;
                format!(
                    "WITH w1 AS ({sql}), w2 (c0, c1) AS (SELECT c0, c1 FROM w1) SELECT w1.c0, w2.c1, {} FROM {other} JOIN w1 JOIN w2 ON {on}",
                    others[0].text
                )
            }
        }
    }

    pub fn recursive(&mut self) -> String {
        let (from, own) = self.source(0);
        let value = self.value(&own, Class::Number, 0);
        let limit = self.dice.between(1, 4);
        let condition = self.condition(&own, 1);
        if self.dice.chance(50) {
            format!(
                "WITH RECURSIVE r (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM r WHERE n < {limit}) SELECT r.n, {value} FROM r JOIN {from} WHERE {condition}"
            )
        } else {
            format!(
                "WITH RECURSIVE r (n, v) AS (SELECT 1, CAST({value} AS DECIMAL(30,3)) FROM {from} WHERE {condition} UNION ALL SELECT n + 1, v FROM r WHERE n < {limit}) SELECT n, COUNT(*), MAX(v) FROM r GROUP BY n"
            )
        }
    }
}

fn fields(query: &Query, alias: &str) -> Vec<Field> {
    let columns = query.columns.iter();
    columns
        .map(|(name, kind)| Field {
            text: format!("{alias}.{name}"),
            name: name.clone(),
            kind: *kind,
            is_key: false,
        })
        .collect()
}
