//! Tables with the column widths of Kafka's tools.

use crate::Console;

/// A table with one line for each value in `rows`.
#[derive(Clone, Debug)]
pub(crate) struct Table<T> {
    rows: Vec<T>,
    /// The padded cells of each line, beginning with the headings.
    cells: Vec<Vec<String>>,
}

/// Width of a column in characters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Width {
    /// A fixed width. A longer text shifts the rest of its own line to the right.
    Fixed(usize),
    /// The column is as wide as its longest text, but at least this wide.
    AtLeast(usize),
    /// No padding, for the last column.
    Unpadded,
}

impl<T> Table<T> {
    /// Creates a table without columns.
    pub(crate) fn new(rows: impl IntoIterator<Item = T>) -> Self {
        let rows: Vec<T> = rows.into_iter().collect();
        Self { cells: vec![Vec::new(); rows.len() + 1], rows }
    }

    /// Adds a column on the right. `text` returns the column's text for a row.
    pub(crate) fn column(&mut self, heading: &str, width: Width, text: impl Fn(&T) -> String) {
        // With `dyn`, the iterator is not compiled again for each column.
        let text: &dyn Fn(&T) -> String = &text;
        add_column(&mut self.cells, heading, width, self.rows.iter().map(text).collect());
    }

    /// Adds a column that is as wide as its longest text, including the heading.
    pub(crate) fn fitted_column(&mut self, heading: &str, text: impl Fn(&T) -> String) {
        self.column(heading, Width::AtLeast(heading.len()), text);
    }

    /// Returns the headings and the rows, without line ends.
    pub(crate) fn lines(&self) -> Vec<String> {
        self.cells.iter().map(|line| line.join(" ")).collect()
    }

    /// Prints the headings and the rows.
    pub(crate) fn print(&self, console: &mut Console) {
        self.lines().iter().for_each(|line| console.line(line));
    }

    /// Prints an empty line and then the table.
    pub(crate) fn print_after_blank_line(&self, console: &mut Console) {
        console.line("");
        self.print(console);
    }

    /// Prints the table with a tab after each column.
    pub(crate) fn print_with_tabs(&self, console: &mut Console) {
        self.cells.iter().for_each(|line| console.line(line.join("\t") + "\t"));
    }
}

fn add_column(cells: &mut [Vec<String>], heading: &str, width: Width, texts: Vec<String>) {
    let width = match width {
        Width::Fixed(width) => width,
        Width::Unpadded => 0,
        Width::AtLeast(least) => texts.iter().map(|text| text.chars().count()).fold(least, usize::max),
    };
    for (line, text) in cells.iter_mut().zip(std::iter::once(heading.to_owned()).chain(texts)) {
        line.push(format!("{text:<width$}"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn widens_columns_for_long_texts() {
        let mut table = Table::new([["12345", "1234", "x"]]);
        table.column("A", Width::AtLeast(3), |row| row[0].into());
        table.column("B", Width::Fixed(3), |row| row[1].into());
        table.column("C", Width::Unpadded, |row| row[2].into());
        assert_eq!(table.lines(), ["A     B   C", "12345 1234 x"]);
    }
}
