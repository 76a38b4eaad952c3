//! LIMIT, OFFSET and `FOUND_ROWS()` where the router merges the rows of two replica sets.

use mysql_async::Row;
use mysql_async::prelude::Queryable;

use super::{Testbed, run};

const FOUND: &str = "SELECT FOUND_ROWS() AS found";

/// Compares LIMIT queries with one server's. `product` needs about 21,000 rows, to test the plan for large offsets.
pub async fn have_the_rows_and_counts_of_one_server(bed: &mut Testbed) {
    for select in [
        "SELECT id, name FROM product ORDER BY id DESC LIMIT 3 OFFSET 2",
        "SELECT id, name FROM product ORDER BY id LIMIT 15000, 5",
        "SELECT id, name FROM product ORDER BY name DESC, id LIMIT 9000, 5",
        "SELECT id FROM product ORDER BY id LIMIT 50000, 5",
        "SELECT p.id, q.name FROM product p JOIN product q ON q.id = p.id ORDER BY p.id DESC LIMIT 2000",
        "SELECT SQL_CALC_FOUND_ROWS id FROM product WHERE amount = 5 ORDER BY id LIMIT 10, 3",
        "SELECT SQL_CALC_FOUND_ROWS amount, COUNT(*) FROM product GROUP BY amount ORDER BY amount LIMIT 2",
        "SELECT id, (SELECT COUNT(*) FROM product) FROM product ORDER BY id LIMIT 3, 2",
        "SELECT p.id FROM product p JOIN product q ON q.id = p.amount WHERE p.id < 5 ORDER BY 1 LIMIT 2 OFFSET 1",
        "SELECT p.id FROM product p JOIN product q ON q.id = p.amount WHERE p.id < 5 LIMIT 2 OFFSET 9",
        "SELECT p.id FROM product p JOIN product q ON q.id = p.amount ORDER BY p.id LIMIT 3, 2",
        "SELECT id AS `sort key` FROM product ORDER BY `sort key` DESC LIMIT 20",
    ] {
        // Warnings are not compared, because the router does not warn that FOUND_ROWS() is deprecated.
        let mut seen = Vec::new();
        for session in [&mut bed.spread, &mut bed.whole] {
            let as_text = (run(session, select).await, run(session, FOUND).await);
            let rows: Vec<Row> = session.exec(select, ()).await.unwrap();
            let rows: Vec<_> = rows.into_iter().map(Row::unwrap).collect();
            seen.push((as_text, rows, run(session, FOUND).await));
        }
        assert!(seen[0] == seen[1], "{select}");
    }
    bed.same(&[
        "SET sql_select_limit = 2",
        "SELECT id FROM product ORDER BY id",
        "SELECT id FROM product ORDER BY id LIMIT 1, 5",
        "SET sql_select_limit = DEFAULT",
    ])
    .await;
    let all = run(&mut bed.spread, "SELECT id FROM product LIMIT 12000").await;
    let page = run(&mut bed.spread, "SELECT id FROM product LIMIT 11000, 5").await;
    assert_eq!(page, all[11_000..11_005]);
}
