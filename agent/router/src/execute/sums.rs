//! Combines the results of all shards into one, for SHOW TABLE STATUS and for CHECKSUM, CHECK, ANALYZE and OPTIMIZE
//! TABLE.

use vt_wire::result_set::TextResult;

type Cell = Option<Vec<u8>>;

/// The columns of SHOW TABLE STATUS that add up.
pub(super) const SUMMED: [&[u8]; 4] = [b"Rows", b"Data_length", b"Index_length", b"Data_free"];

/// Adds one more shard's result to `sum`. The first column names the table.
pub(super) fn add(sum: &mut TextResult, more: TextResult, is_copy: impl Fn(&Vec<Cell>) -> bool) {
    sum.columns = more.columns;
    let at = |name: &[u8]| sum.columns.iter().position(|it| it.name == name);
    let are_messages = at(b"Msg_text").is_some();
    for row in more.rows {
        let is_same = |it: &&mut Vec<Cell>| {
            if are_messages {
                **it == row
            } else {
                it.first() == row.first()
            }
        };
        let Some(known) = sum.rows.iter_mut().find(is_same) else {
            sum.rows.push(row);
            continue;
        };
        if is_copy(&row) {
            continue;
        }
        for ((column, known), value) in sum.columns.iter().zip(&mut *known).zip(row) {
            let both = number(known).zip(number(&value));
            *known = match &column.name[..] {
                name if SUMMED.contains(&name) => cell(both.map(|(a, b)| a.saturating_add(b))),
                // Add the shards' checksums modulo 2^32, as MySQL adds the checksums of rows.
                b"Checksum" => cell(both.map(|(a, b)| a.wrapping_add(b) % (1 << 32))),
                b"Auto_increment" => cell(number(known).max(number(&value))),
                b"Update_time" | b"Check_time" => known.take().max(value),
                _ => continue,
            };
        }
        if let [Some(rows), Some(length), Some(average)] =
            [at(b"Rows"), at(b"Data_length"), at(b"Avg_row_length")]
        {
            let both = number(&known[length]).zip(number(&known[rows]));
            known[average] = cell(both.map(|(length, rows)| length.checked_div(rows).unwrap_or(0)));
        }
    }
}

fn number(cell: &Cell) -> Option<u64> {
    std::str::from_utf8(cell.as_deref()?).ok()?.parse().ok()
}

fn cell(number: Option<u64>) -> Cell {
    number.map(|it| it.to_string().into_bytes())
}
