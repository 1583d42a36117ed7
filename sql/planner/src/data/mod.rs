//! Types, values and rows, with their conversions.

mod arena;
mod bytes;
pub mod cast;
mod cells;
pub mod decimal;
pub mod pattern;
mod row;
mod sort_key;
pub mod text;
pub mod time;
mod types;

pub use self::arena::with_arena;
pub use self::cells::pack::{pack_row, packed_rows};
pub use self::cells::{Cells, CellsRef, CellsWriter, Value};
pub use self::row::{Change, Row};
pub use self::sort_key::{SortColumn, SortKey};
pub use self::time::Zone;
pub use self::types::{Field, Type};
