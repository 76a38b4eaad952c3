//! All functional vindexes. Those with several columns and those that support prefixes are implemented here.

use std::collections::BTreeMap;

use super::column::{Column, OF_ONE_COLUMN, md5, xxhash};
use super::id::{Destination, KeyspaceId};
use super::params::ParamReader;
use super::value::{TextBuffer, Value};
use super::{VindexError, des};

/// The number of keyspace id bytes that `multicol` divides among its columns.
const MULTICOL_BYTES: usize = 8;

/// A vindex that computes the keyspace id from the values alone, without a lookup table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Function(Kind);

/// How a vindex function interprets a value, which determines which values it treats as equal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reads {
    /// As an integer. Only `hash` gives other text a keyspace id.
    Numbers,
    /// As text, compared byte by byte.
    Bytes,
    /// As text, ignoring case and accents.
    LooseText,
    Nothing,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Kind {
    Column(Column),
    Null,
    /// Each column's function, and how many bytes of the keyspace id it contributes.
    Multicol(Vec<(Column, usize)>),
    /// A region number of `bytes` bytes, followed by the hash of the id.
    Region {
        bytes: usize,
    },
    NamedRegion {
        bytes: usize,
        numbers: BTreeMap<String, u64>,
    },
    Composite(Option<Parts>),
}

/// Describes a byte key that is a concatenation of parts, which are hashed separately.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Parts {
    hash: PartHash,
    /// The end offset of each part. The last part extends to the end of the key.
    ends: Vec<usize>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PartHash {
    Md5,
    XxHash,
}

impl Function {
    /// Returns `None` if `type_name` is not a functional vindex.
    pub(super) fn new(
        type_name: &str,
        params: &mut ParamReader<'_>,
    ) -> Result<Option<Self>, VindexError> {
        let kind = match type_name {
            "null" => Kind::Null,
            "multicol" => Kind::Multicol(multicol(params)?),
            "region_experimental" => Kind::Region {
                bytes: region_bytes(params)?,
            },
            "region_json" => Kind::NamedRegion {
                bytes: region_bytes(params)?,
                numbers: region_map(params)?,
            },
            "cfc" => Kind::Composite(parts(params)?),
            _ => match Column::new(type_name, params)? {
                Some(column) => Kind::Column(column),
                None => return Ok(None),
            },
        };
        Ok(Some(Function(kind)))
    }

    /// Maps values to their destination. It takes one value per column, or only the leading ones if
    /// [`Function::takes_prefixes`]. Any other number of values maps to all shards.
    #[inline]
    pub fn map(&self, values: &[Value<'_>]) -> Destination {
        let text = &mut TextBuffer::default();
        match (&self.0, values) {
            (Kind::Column(column), [value]) => column.id(*value).into(),
            (Kind::Null, [_]) => Destination::One([0].into()),
            (Kind::Multicol(columns), _) if values.len() <= columns.len() => {
                map_columns(columns, values)
            }
            (Kind::Region { bytes }, [region]) => match region.unsigned() {
                Some(region) => Destination::of_prefix(&region.to_be_bytes()[8 - bytes..]),
                None => Destination::None,
            },
            (Kind::Region { bytes }, [region, id]) => {
                in_region(region.unsigned(), *id, *bytes).into()
            }
            (Kind::NamedRegion { bytes, numbers }, [id, name]) => {
                let name = name.text(text);
                let name = std::str::from_utf8(name).ok();
                let region = name.and_then(|name| numbers.get(name));
                in_region(region.copied(), *id, *bytes).into()
            }
            (Kind::Composite(None), [value]) => Column::Binary.id(*value).into(),
            (Kind::Composite(Some(parts)), [value]) => {
                let key = Column::Binary.id(*value);
                let key = key.filter(|key| parts.ends.iter().all(|end| *end <= key.len()));
                key.map(|key| parts.id(&key, true)).into()
            }
            _ => Destination::of_prefix(&[]),
        }
    }

    /// The destination of values with this prefix, as in `LIKE 'abc%'`. `None` means any shard.
    pub fn map_beginning(&self, beginning: &[u8]) -> Option<Destination> {
        match &self.0 {
            Kind::Composite(None) => Some(Destination::of_prefix(beginning)),
            Kind::Composite(Some(parts)) => {
                Some(Destination::of_prefix(&parts.id(beginning, false)))
            }
            _ => None,
        }
    }

    /// The destination of values from `low` to `high`, inclusive. `None` means any shard.
    ///
    /// For strings this assumes byte order, so it is wrong for a column whose collation sorts differently.
    pub fn map_between(&self, low: Value<'_>, high: Value<'_>) -> Option<Destination> {
        let Kind::Column(column @ (Column::Numeric | Column::Binary)) = &self.0 else {
            return None;
        };
        if matches!(low, Value::Null) || matches!(high, Value::Null) {
            return Some(Destination::None);
        }
        let low = match low {
            Value::Signed(..0) => Value::Unsigned(0),
            other => other,
        };
        if *column == Column::Numeric && matches!(high, Value::Signed(..0)) {
            return Some(Destination::None);
        }
        let (low, high) = (column.id(low)?, column.id(high)?);
        if low > high {
            return Some(Destination::None);
        }
        let to = Some(high.next());
        Some(Destination::Range { from: low, to })
    }

    /// Returns the value that maps to this keyspace id, or `None` if there is none or the function is irreversible.
    pub fn value<'a>(&self, id: &'a [u8]) -> Option<Value<'a>> {
        match &self.0 {
            Kind::Column(column) => column.value(id),
            _ => None,
        }
    }

    /// Whether texts that differ only in case, accents or trailing spaces get one id, as do an integer and its digits.
    pub fn is_loose(&self, column: usize) -> bool {
        self.0 == Kind::Column(Column::Hash) || self.reads(column) == Reads::LooseText
    }

    /// Whether texts that differ only in case are equal in the column's collation, but get different ids.
    pub fn is_stricter_than(&self, column: usize, collation: &str) -> bool {
        self.reads(column) == Reads::Bytes && collation.ends_with("_ci")
    }

    /// Whether it is one of Vitess' `unicode_loose_*`, which tell some letters apart that a common collation equates.
    pub fn is_unicode_loose(&self, column: usize) -> bool {
        let own = match &self.0 {
            Kind::Column(own) => Some(own),
            Kind::Multicol(columns) => columns.get(column).map(|it| &it.0),
            _ => None,
        };
        matches!(own, Some(Column::LooseXxHash | Column::LooseMd5))
    }

    /// How the function interprets the values of the column with this zero-based index.
    pub fn reads(&self, column: usize) -> Reads {
        match &self.0 {
            Kind::Column(column) => column.reads(),
            Kind::Multicol(columns) => columns
                .get(column)
                .map_or(Reads::Nothing, |(column, _)| column.reads()),
            Kind::Null => Reads::Nothing,
            Kind::Region { .. } => Reads::Numbers,
            Kind::NamedRegion { .. } if column == 0 => Reads::Numbers,
            Kind::NamedRegion { .. } | Kind::Composite(_) => Reads::Bytes,
        }
    }

    pub fn column_count(&self) -> usize {
        match &self.0 {
            Kind::Multicol(columns) => columns.len(),
            Kind::Region { .. } | Kind::NamedRegion { .. } => 2,
            _ => 1,
        }
    }

    /// Whether values for only the leading columns map to a range of keyspace ids.
    pub fn takes_prefixes(&self) -> bool {
        matches!(self.0, Kind::Multicol(_) | Kind::Region { .. })
    }

    pub(super) fn cost(&self) -> u32 {
        match &self.0 {
            Kind::Column(column) => column.cost(),
            Kind::Null => 100,
            Kind::Multicol(columns) => columns.iter().map(|(column, _)| column.cost()).sum(),
            _ => 1,
        }
    }
}

fn map_columns(columns: &[(Column, usize)], values: &[Value<'_>]) -> Destination {
    let mut id = [0; MULTICOL_BYTES];
    // The end of the bytes written so far, and the offset of the next column's bytes.
    let (mut length, mut start) = (0, 0);
    for ((column, bytes), value) in columns.iter().zip(values) {
        let Some(part) = column.id(*value) else {
            return Destination::None;
        };
        let part = &part[..part.len().min(*bytes)];
        if !part.is_empty() {
            length = start + part.len();
            id[start..length].copy_from_slice(part);
        }
        start += bytes;
    }
    let id = &id[..length];
    if values.len() == columns.len() {
        Destination::One(id.into())
    } else {
        Destination::of_prefix(id)
    }
}

fn in_region(region: Option<u64>, id: Value<'_>, bytes: usize) -> Option<KeyspaceId> {
    let mut whole = [0; 16];
    whole[..8].copy_from_slice(&region?.to_be_bytes());
    whole[8..].copy_from_slice(&des::block(id.unsigned()?).to_be_bytes());
    Some(whole[8 - bytes..].into())
}

impl Parts {
    /// Builds a keyspace id from the hashes of the key's complete parts, and of its remainder too if `is_complete`.
    fn id(&self, key: &[u8], is_complete: bool) -> KeyspaceId {
        let mut id = Vec::with_capacity(key.len());
        let mut start = 0;
        for end in &self.ends {
            let Some(part) = key.get(start..*end) else {
                return id.as_slice().into();
            };
            self.append(&mut id, part);
            start = *end;
        }
        if is_complete {
            self.append(&mut id, &key[start..]);
        }
        id.as_slice().into()
    }

    /// Appends the hash of a part, truncated to the part's length.
    fn append(&self, id: &mut Vec<u8>, part: &[u8]) {
        match self.hash {
            PartHash::Md5 => id.extend(md5(part).iter().take(part.len())),
            PartHash::XxHash => id.extend(xxhash(part).iter().take(part.len())),
        }
    }
}

fn parts(params: &mut ParamReader<'_>) -> Result<Option<Parts>, VindexError> {
    let hash = match params.get("hash") {
        None | Some("") => {
            params.get("offsets");
            return Ok(None);
        }
        Some("md5") => PartHash::Md5,
        Some("xxhash64") => PartHash::XxHash,
        Some(_) => return Err(params.wrong("hash", "`md5`, `xxhash64` or omitted")),
    };
    let text = params.need(
        "offsets",
        "the offsets at which the parts of a key end, as in `[3, 5]`",
    )?;
    let ends: Vec<usize> = serde_json::from_str(text).unwrap_or_default();
    let grows = ends.windows(2).all(|pair| pair[0] < pair[1]);
    match ends.first() {
        Some(1..) if grows => Ok(Some(Parts { hash, ends })),
        _ => Err(params.wrong("offsets", "increasing positive numbers, as in `[3, 5]`")),
    }
}

fn region_bytes(params: &mut ParamReader<'_>) -> Result<usize, VindexError> {
    match params.need(
        "region_bytes",
        "the length of a region number in bytes, 1 or 2",
    )? {
        "1" => Ok(1),
        "2" => Ok(2),
        _ => Err(params.wrong("region_bytes", "`1` or `2`")),
    }
}

fn region_map(params: &mut ParamReader<'_>) -> Result<BTreeMap<String, u64>, VindexError> {
    let text = params.need("region_map", "the regions, as in `{\"France\": 64}`")?;
    serde_json::from_str(text).map_err(|_| {
        let expected = "a JSON object of numbers, as in `{\"France\": 64}`; routers do not read files, so give the file's content instead of its name";
        params.wrong("region_map", expected)
    })
}

fn multicol(params: &mut ParamReader<'_>) -> Result<Vec<(Column, usize)>, VindexError> {
    let count = params.need("column_count", "the number of columns, 1 to 8")?;
    let count = match count.parse() {
        Ok(count @ 1..=MULTICOL_BYTES) => count,
        _ => return Err(params.wrong("column_count", "a number from 1 to 8")),
    };
    let lengths = column_bytes(params, count)?;
    let names = params.get("column_vindex").unwrap_or_default();
    let mut names = names.split(',').map(str::trim);
    let mut columns = Vec::with_capacity(count);
    for length in lengths {
        let name = names.next().filter(|name| !name.is_empty());
        let column = Column::new(name.unwrap_or("hash"), params)?;
        let column = column.ok_or_else(|| params.wrong("column_vindex", OF_ONE_COLUMN))?;
        columns.push((column, length));
    }
    if names.next().is_some() {
        return Err(params.wrong("column_vindex", "a list of at most `column_count` entries"));
    }
    Ok(columns)
}

/// Parses `column_bytes`. Columns without a length share the remaining bytes, and earlier ones get any extra.
fn column_bytes(params: &mut ParamReader<'_>, count: usize) -> Result<Vec<usize>, VindexError> {
    let text = params.get("column_bytes").unwrap_or_default();
    let given = text.split(',').map(str::trim);
    let given = given.map(|length| match length {
        "" => Ok(None),
        _ => length.parse::<usize>().map(Some),
    });
    let wrong = "one length for each column, as in `3,5`, with a sum of at most 8";
    let given: Result<Vec<_>, _> = given.collect();
    let mut given = given.map_err(|_| params.wrong("column_bytes", wrong))?;
    if given.len() > count {
        return Err(params.wrong("column_bytes", wrong));
    }
    given.resize(count, None);
    let taken = given
        .iter()
        .flatten()
        .fold(0usize, |sum, length| sum.saturating_add(*length));
    let mut open = given.iter().filter(|length| length.is_none()).count();
    let mut rest = MULTICOL_BYTES
        .checked_sub(taken)
        .filter(|rest| *rest >= open);
    let rest = rest
        .as_mut()
        .ok_or_else(|| params.wrong("column_bytes", wrong))?;
    let lengths = given.into_iter().map(|length| {
        length.unwrap_or_else(|| {
            let share = rest.div_ceil(open);
            *rest -= share;
            open -= 1;
            share
        })
    });
    Ok(lengths.collect())
}
