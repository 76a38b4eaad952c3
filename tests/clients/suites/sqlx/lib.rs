//! Provides what sqlx's tests import from an unpublished sqlx crate: a connection, and the tests of a type.

use sqlx::{Connection, Database};

pub use paste::paste;

pub fn setup_if_needed() {}

pub async fn new<DB: Database>() -> anyhow::Result<DB::Connection> {
    Ok(DB::Connection::connect(&std::env::var("DATABASE_URL")?).await?)
}

/// Tests each value of a type, first as the result of a query without parameters, and then as a bound parameter.
#[macro_export]
macro_rules! test_type {
    ($name:ident<$type:ty>($db:ident, $template:literal, $($sql:literal == $value:expr),+ $(,)?)) => {
        $crate::paste! {
            #[sqlx_macros::test]
            async fn [<unprepared_ $name>]() -> anyhow::Result<()> {
                use sqlx::{Executor, Row};

                let mut connection = $crate::new::<$db>().await?;
                $(
                    let row = connection.fetch_one(sqlx::AssertSqlSafe(format!("SELECT {}", $sql))).await?;
                    assert_eq!(row.try_get::<$type, _>(0)?, $value);
                )+
                Ok(())
            }
        }
        $crate::test_prepared_type!($name<$type>($db, $template, $($sql == $value),+));
    };
    ($name:ident<$type:ty>($db:ident, $($sql:literal == $value:expr),+ $(,)?)) => {
        $crate::test_type!($name<$type>($db, "SELECT {0} <=> ?, {0}, ?", $($sql == $value),+));
    };
    ($type:ident($($rest:tt)+)) => {
        $crate::test_type!($type<$type>($($rest)+));
    };
}

#[macro_export]
macro_rules! test_prepared_type {
    ($name:ident<$type:ty>($db:ident, $template:literal, $($sql:literal == $value:expr),+ $(,)?)) => {
        $crate::paste! {
            #[sqlx_macros::test]
            async fn [<prepared_ $name>]() -> anyhow::Result<()> {
                use sqlx::Row;

                let mut connection = $crate::new::<$db>().await?;
                $(
                    let query = sqlx::query(sqlx::AssertSqlSafe(format!($template, $sql)));
                    let row = query.bind($value).bind($value).fetch_one(&mut connection).await?;
                    assert!(row.try_get_unchecked::<bool, _>(0)?, "{}", $sql);
                    assert_eq!(row.try_get::<$type, _>(1)?, $value);
                    assert_eq!(row.try_get::<$type, _>(2)?, $value);
                )+
                Ok(())
            }
        }
    };
    ($name:ident<$type:ty>($db:ident, $($sql:literal == $value:expr),+ $(,)?)) => {
        $crate::test_prepared_type!($name<$type>($db, "SELECT {0} <=> ?, {0}, ?", $($sql == $value),+));
    };
}
