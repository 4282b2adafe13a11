//! Tables with the column widths of Kafka's tools.

use crate::console::Console;

/// Columns of a table. Each has a least width, and grows with its longest text.
#[derive(Clone, Debug)]
pub(crate) struct Table {
    columns: Vec<(&'static str, Width)>,
    rows: Vec<Vec<String>>,
}

/// Width of a column in characters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Width {
    /// Longer texts move the rest of their own line.
    Fixed(usize),
    /// The column is as wide as its longest text, or this wide.
    AtLeast(usize),
    /// The last column, without blanks after the text.
    Open,
}

impl Table {
    /// Creates a table without rows.
    pub(crate) fn new(columns: impl Into<Vec<(&'static str, Width)>>) -> Self {
        Self { columns: columns.into(), rows: Vec::new() }
    }

    /// Adds a row, which must have a text for every column.
    pub(crate) fn row(&mut self, texts: Vec<String>) {
        self.rows.push(texts);
    }

    /// Returns the headings and the rows, without line ends.
    pub(crate) fn lines(&self) -> Vec<String> {
        let widths: Vec<usize> =
            self.columns.iter().enumerate().map(|(at, (_, width))| self.width(at, *width)).collect();
        let line = |texts: &mut dyn Iterator<Item = &str>| {
            let cells: Vec<String> =
                texts.zip(&widths).map(|(text, width)| format!("{text:<width$}")).collect();
            cells.join(" ")
        };
        let mut lines = vec![line(&mut self.columns.iter().map(|(heading, _)| *heading))];
        lines.extend(self.rows.iter().map(|row| line(&mut row.iter().map(String::as_str))));
        lines
    }

    /// Prints the headings and the rows.
    pub(crate) fn print(&self, console: &mut Console) {
        self.lines().iter().for_each(|line| console.line(line));
    }

    fn width(&self, at: usize, width: Width) -> usize {
        match width {
            Width::Fixed(width) => width,
            Width::Open => 0,
            Width::AtLeast(least) => {
                self.rows.iter().map(|row| row[at].chars().count()).max().unwrap_or(0).max(least)
            }
        }
    }
}

/// Prints rows with a tab after each column. Columns are as wide as their longest text.
pub(crate) fn print_with_tabs<const N: usize>(rows: &[[String; N]], console: &mut Console) {
    let widths: [usize; N] =
        std::array::from_fn(|at| rows.iter().map(|row| row[at].chars().count()).max().unwrap_or(0));
    for row in rows {
        let cells: String = row.iter().zip(widths).map(|(text, width)| format!("{text:<width$}\t")).collect();
        console.line(cells);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn widens_columns_for_long_texts() {
        let mut table = Table::new([("A", Width::AtLeast(3)), ("B", Width::Fixed(3)), ("C", Width::Open)]);
        table.row(vec!["12345".into(), "1234".into(), "x".into()]);
        assert_eq!(table.lines(), ["A     B   C", "12345 1234 x"]);
    }
}
