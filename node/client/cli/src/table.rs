//! Borderless tables for the terminal.

/// Aligns `rows` in columns two spaces apart. The columns numbered in `numeric` are aligned to the right.
pub fn render<const N: usize>(rows: impl IntoIterator<Item = [String; N]>, numeric: &[usize]) -> String {
    render_rows(rows.into_iter().map(Vec::from), numeric)
}

/// Like [`render`], for a number of columns that varies at run time.
pub(super) fn render_rows(rows: impl IntoIterator<Item = Vec<String>>, numeric: &[usize]) -> String {
    whisp_client::commands::table::render_rows(rows.into_iter().collect(), numeric) + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_fit_their_widest_cell() {
        let rows = [["NAME", "FREE", "NOTE"], ["東京-node", "5", ""], ["b", "12345", "x"]];
        let text = render(rows.map(|row| row.map(String::from)), &[1]);
        assert_eq!(text, "NAME        FREE  NOTE\n東京-node      5\nb          12345  x\n");
    }
}
