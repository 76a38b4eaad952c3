//! Generates queries: those typical of applications, and some unusual ones.

mod cast;
mod form;
mod groups;
mod joins;
mod pages;
mod phrases;
mod subqueries;

use super::expression::{Field, Writer};
use super::values::{Class, Kind};

/// A generated query, with the names and types of its columns for use in enclosing conditions.
#[derive(Debug, Clone)]
pub struct Query {
    pub sql: String,
    pub columns: Vec<(String, Kind)>,
}

const AGGREGATES: [(&str, Class, Kind); 16] = [
    ("AVG(@) * 1000", Class::Number, Kind::Decimal),
    ("ROUND(AVG(@), 3)", Class::Number, Kind::Decimal),
    ("COUNT(@)", Class::Number, Kind::Integer),
    ("COUNT(DISTINCT @)", Class::Text, Kind::Integer),
    ("SUM(@)", Class::Number, Kind::Decimal),
    ("SUM(@)", Class::Number, Kind::Decimal),
    ("AVG(@)", Class::Number, Kind::Decimal),
    ("MIN(@)", Class::Number, Kind::Decimal),
    ("MAX(@)", Class::Number, Kind::Decimal),
    ("MIN(@)", Class::Text, Kind::Text),
    ("MAX(@)", Class::Text, Kind::Text),
    ("MAX(@)", Class::Moment, Kind::DateTime),
    ("SUM(DISTINCT @)", Class::Number, Kind::Decimal),
    ("GROUP_CONCAT(@ ORDER BY 1)", Class::Text, Kind::Text),
    ("BIT_OR(@)", Class::Number, Kind::Unsigned),
    ("COUNT(*)", Class::Number, Kind::Integer),
];

const WINDOWS: [&str; 8] = [
    "ROW_NUMBER() OVER (ORDER BY #)",
    "RANK() OVER (PARTITION BY @ ORDER BY #)",
    "SUM(@) OVER (PARTITION BY @)",
    "COUNT(*) OVER ()",
    "LAG(@) OVER (ORDER BY #)",
    "MAX(@) OVER (ORDER BY # ROWS BETWEEN 1 PRECEDING AND CURRENT ROW)",
    "DENSE_RANK() OVER (ORDER BY @)",
    "FIRST_VALUE(@) OVER (PARTITION BY @ ORDER BY #)",
];

impl Writer<'_> {
    pub fn statement(&mut self) -> String {
        self.aliases = 0;
        if self.dice.chance(45) {
            let forms = [
                joins::JOINS,
                pages::PAGES,
                groups::GROUPS,
                subqueries::SUBQUERIES,
            ];
            let forms = *self.dice.pick(&forms);
            return self.query_from(forms);
        }
        match self.dice.below(100) {
            0..45 => self.select(&[], 2, None).sql + &self.order(),
            45..60 => self.point(),
            60..68 => self.united().sql,
            68..74 => self.with(),
            74..78 => self.recursive(),
            78..83 => self.page(),
            83..88 => self.counted(),
            _ => {
                let query = self.select(&[], 2, None);
                let places: Vec<String> = (1..=query.columns.len())
                    .map(|it| format!("{it}{}", self.direction()))
                    .collect();
                let order = places.join(", ");
                if query.columns.is_empty() {
                    query.sql
                } else {
                    format!("{} ORDER BY {order}{}", query.sql, self.limit())
                }
            }
        }
    }

    fn direction(&mut self) -> &'static str {
        self.dice.word(&["", "", " DESC", " ASC"])
    }

    fn limit(&mut self) -> String {
        match self.dice.below(6) {
            0 | 1 => format!(" LIMIT {}", self.dice.between(0, 12)),
            2 => format!(" LIMIT {}, {}", self.dice.below(5), self.dice.below(9)),
            3 => format!(
                " LIMIT {} OFFSET {}",
                self.dice.below(9),
                self.dice.below(5)
            ),
            _ => String::new(),
        }
    }

    /// Sometimes returns an ORDER BY or LIMIT clause. The order may leave ties.
    fn order(&mut self) -> String {
        match self.dice.below(5) {
            0 => format!(" ORDER BY 1{}", self.direction()),
            1 => " LIMIT 100000".to_owned(),
            _ => String::new(),
        }
    }

    /// Generates a point query: one table, a condition on its key, and little else.
    fn point(&mut self) -> String {
        let (from, fields) = self.table();
        let mut conditions: Vec<String> = self.key_condition(&fields).into_iter().collect();
        if self.dice.chance(30) {
            conditions.push(self.condition(&fields, 0));
        }
        let filter = if conditions.is_empty() {
            String::new()
        } else {
            format!(" WHERE {}", conditions.join(" AND "))
        };
        let list = match self.dice.below(4) {
            0 => "COUNT(*)".to_owned(),
            1 => self.value(&fields, Class::Text, 0),
            _ => "*".to_owned(),
        };
        let lock = if list == "*" && self.dice.chance(10) {
            self.dice
                .word(&[" FOR UPDATE", " LOCK IN SHARE MODE", " FOR SHARE"])
        } else {
            ""
        };
        format!("SELECT {list} FROM {from}{filter}{lock}")
    }

    /// Generates a query that returns each row with aggregates over its related rows in another table.
    fn counted(&mut self) -> String {
        let (one, other) = (
            self.dice.pick(self.tables).clone(),
            self.dice.pick(self.tables).clone(),
        );
        let (ones, others) = (self.fields_of(&one, "c"), self.fields_of(&other, "o"));
        let key = |fields: &[Field]| fields[0].text.clone();
        let (aggregate, _) = self.aggregate(&others, None);
        let list = match self.dice.below(3) {
            0 | 1 => "c.*".to_owned(),
            _ => self.dice.pick(&ones).text.clone(),
        };
        let groups: Vec<String> = one.columns[..one.primary_count]
            .iter()
            .map(|it| format!("c.{}", it.name))
            .collect();
        let (groups, join) = (groups.join(", "), self.dice.word(&["LEFT JOIN", "JOIN"]));
        let order = if self.dice.chance(60) {
            format!(
                " ORDER BY {aggregate}{}, {groups}{}",
                self.direction(),
                self.limit()
            )
        } else {
            String::new()
        };
        let filter = if self.dice.chance(30) {
            format!(" WHERE {}", self.condition(&ones, 0))
        } else {
            String::new()
        };
        format!(
            "SELECT {list}, {aggregate} AS made FROM {} c {join} {} o ON {} = {}{filter} GROUP BY {groups}{order}",
            one.name,
            other.name,
            key(&others),
            key(&ones)
        )
    }

    /// Generates a paging query, with ORDER BY and LIMIT.
    fn page(&mut self) -> String {
        let table = self.dice.pick(self.tables).clone();
        let fields = self.fields_of(&table, "");
        let mut order: Vec<String> = Vec::new();
        if self.dice.chance(60) {
            let first = self.dice.pick(&fields).text.clone();
            order.push(format!("{first}{}", self.direction()));
        }
        let direction = self.direction();
        let keys = table.columns[..table.primary_count].iter();
        order.extend(keys.map(|it| format!("{}{direction}", it.name)));
        let filter = if self.dice.chance(50) {
            format!(" WHERE {}", self.condition(&fields, 1))
        } else {
            String::new()
        };
        let list = if self.dice.chance(50) {
            "*".to_owned()
        } else {
            self.dice.pick(&fields).text.clone()
        };
        let limit = self.limit();
        let order = order.join(", ");
        format!(
            "SELECT {list} FROM {}{filter} ORDER BY {order}{limit}",
            table.name
        )
    }

    /// Generates a SELECT that may use the `outer` query's columns. `classes`, if given, fixes its columns' types.
    pub fn select(&mut self, outer: &[Field], depth: usize, classes: Option<&[Class]>) -> Query {
        let (from, mut fields) = self.from(depth);
        let own = fields.clone();
        fields.extend_from_slice(outer);
        let mut conditions = Vec::new();
        if self.dice.chance(35) {
            conditions.extend(self.key_condition(&own));
        }
        for _ in 0..self.dice.below(3) {
            conditions.push(self.condition(&fields, depth.min(2)));
        }
        let filter = if conditions.is_empty() {
            String::new()
        } else {
            format!(" WHERE {}", conditions.join(" AND "))
        };
        let tail = format!(" FROM {from}{filter}");
        match self.dice.below(100) {
            0..12 if classes.is_none() => Query {
                sql: format!("SELECT *{tail}"),
                columns: own.into_iter().map(|it| (it.name, it.kind)).collect(),
            },
            12..45 => self.grouped(&own, &tail, classes),
            45..53 if classes.is_none() => self.windowed(&own, &tail),
            _ => self.plain(&fields, &tail, classes),
        }
    }

    fn plain(&mut self, fields: &[Field], tail: &str, classes: Option<&[Class]>) -> Query {
        let distinct = self.dice.word(&["", "", "", "", "DISTINCT "]);
        let mut columns = Vec::new();
        let mut list = Vec::new();
        let count = classes.map_or_else(|| self.dice.between(1, 4), <[Class]>::len);
        for index in 0..count {
            let class = match classes {
                Some(classes) => classes[index],
                None => self.class(),
            };
            let text = self.value(fields, class, 2);
            let (item, name) = self.named(text, index);
            list.push(item);
            columns.push((name, kind_of(class)));
        }
        Query {
            sql: format!("SELECT {distinct}{}{tail}", list.join(", ")),
            columns,
        }
    }

    /// Gives an expression an alias. Every column of a nested query needs a name.
    fn named(&mut self, text: String, index: usize) -> (String, String) {
        let name = format!("c{index}");
        if self.dice.chance(50) {
            (format!("{text} AS {name}"), name)
        } else {
            (format!("{text} {name}"), name)
        }
    }

    pub fn class(&mut self) -> Class {
        *self.dice.pick(&[
            Class::Number,
            Class::Number,
            Class::Text,
            Class::Text,
            Class::Moment,
        ])
    }

    fn grouped(&mut self, fields: &[Field], tail: &str, classes: Option<&[Class]>) -> Query {
        let count = classes.map_or_else(|| self.dice.between(1, 4), <[Class]>::len);
        let is_whole = self.dice.chance(35);
        let (mut list, mut columns, mut groups) = (Vec::new(), Vec::new(), Vec::new());
        for index in 0..count {
            let class = classes.map(|it| it[index]);
            let is_group = !is_whole && (index == 0 || self.dice.chance(30));
            let (text, kind) = if is_group {
                let class = class.unwrap_or_else(|| self.class());
                let depth = usize::from(self.dice.chance(20));
                let text = self.value(fields, class, depth);
                if fields.iter().any(|it| it.text == text) {
                    groups.push(text.clone());
                } else {
                    groups.push(format!("c{index}"));
                }
                (text, kind_of(class))
            } else {
                self.aggregate(fields, class)
            };
            let (item, name) = self.named(text, index);
            list.push(item);
            columns.push((name, kind));
        }
        let mut sql = format!("SELECT {}{tail}", list.join(", "));
        if !groups.is_empty() {
            sql += &format!(" GROUP BY {}", groups.join(", "));
            if self.dice.chance(6) {
                sql += " WITH ROLLUP";
            }
        }
        if self.dice.chance(20) {
            let (aggregate, kind) = self.aggregate(fields, None);
            let literal = kind.literal(&mut self.dice);
            sql += &format!(
                " HAVING {aggregate} {} {literal}",
                self.dice.word(&["=", ">", "<", "<>"])
            );
        }
        Query { sql, columns }
    }

    fn aggregate(&mut self, fields: &[Field], class: Option<Class>) -> (String, Kind) {
        loop {
            let (form, argument, kind) = *self.dice.pick(&AGGREGATES);
            if class.is_some_and(|it| it != kind.class()) {
                continue;
            }
            let depth = usize::from(self.dice.chance(15));
            let value = self.value(fields, argument, depth);
            let order = format!("ORDER BY {value}");
            let text = form.replace("ORDER BY 1", &order).replace('@', &value);
            return (text, kind);
        }
    }

    fn windowed(&mut self, fields: &[Field], tail: &str) -> Query {
        let everything: Vec<String> = fields.iter().map(|it| it.text.clone()).collect();
        let everything = everything.join(", ");
        let class = self.class();
        let first = self.value(fields, class, 1);
        let form = self.dice.word(&WINDOWS);
        let value = self.value(fields, Class::Number, 0);
        let window = form.replace('@', &value).replace('#', &everything);
        Query {
            sql: format!("SELECT {first} AS c0, {window} AS c1{tail}"),
            columns: vec![
                ("c0".to_owned(), kind_of(class)),
                ("c1".to_owned(), Kind::Decimal),
            ],
        }
    }
}

/// The column type to assume when a computed value of this class (number, text, time or JSON) is compared.
fn kind_of(class: Class) -> Kind {
    match class {
        Class::Number => Kind::Decimal,
        Class::Text => Kind::Text,
        Class::Moment => Kind::Date,
        Class::Json => Kind::Json,
    }
}
