//! Human-readable text tables.

use comfy_table::{CellAlignment, ContentArrangement, Table, presets};

use ringmain_base::text::printable;

/// An aligned table without borders, which is easy to read and to process with awk.
#[derive(Debug)]
pub struct Listing(Table);

/// A column's title and alignment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Column {
    Text(&'static str),
    Number(&'static str),
}

impl Listing {
    pub fn new(columns: &[Column]) -> Self {
        let mut table = Table::new();
        table
            .load_style(presets::NOTHING)
            .set_content_arrangement(ContentArrangement::Disabled)
            .set_header(columns.iter().map(|column| match column {
                Column::Text(title) | Column::Number(title) => *title,
            }));
        for (column, kind) in table.column_iter_mut().zip(columns) {
            column.set_padding((0, 2));
            if matches!(kind, Column::Number(_)) {
                column.set_cell_alignment(CellAlignment::Right);
            }
        }
        Self(table)
    }

    /// Adds a row. Characters that could move the cursor are shown as escapes.
    pub fn row<T: AsRef<str>>(&mut self, cells: impl IntoIterator<Item = T>) {
        let cells = cells.into_iter().map(|cell| printable(cell.as_ref()));
        self.0.add_row(cells);
    }

    pub fn text(&self) -> String {
        self.0.trim_fmt()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_is_aligned_and_has_no_blanks_at_the_end() {
        let mut listing = Listing::new(&[Column::Text("TOPIC"), Column::Number("SIZE")]);
        listing.row(["orders", "7"]);
        listing.row(["a\u{1b}b", "1200"]);
        let wanted = "TOPIC     SIZE\norders       7\na\\u{1b}b  1200";
        assert_eq!(listing.text(), wanted);
    }
}
