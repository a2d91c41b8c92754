//! An invertible Bloom lookup table: a digest of a set of any size, from which a small difference to another set can be
//! listed.
//!
//! Source: Eppstein, Goodrich, Uyeda and Varghese, "What's the Difference? Efficient Set Reconciliation without Prior
//! Context", 2011. The cells have no count here: the checksum also tells the sign.

use base64::{Engine, engine::general_purpose::STANDARD};

/// Each item is in one cell of each table. With these sizes, a difference of up to about 750 items can be listed.
const TABLES: usize = 4;
const CELLS: usize = TABLES * 256;

/// One version of one object, as hashes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Item {
    pub key: u64,
    pub version: u64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Sketch(Vec<Cell>);

/// Wrapping sums over the cell's items.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Cell {
    items: u128,
    checksums: u32,
}

/// The result of [`Sketch::difference`].
#[derive(Debug, Default)]
pub(super) struct Difference {
    pub only_here: Vec<Item>,
    pub only_there: Vec<Item>,
}

impl Default for Sketch {
    fn default() -> Self {
        Self(vec![Cell::default(); CELLS])
    }
}

impl Sketch {
    pub fn insert(&mut self, item: Item) {
        let (cell, indexes) = item.placement();
        indexes.into_iter().for_each(|index| self.0[index].add(cell));
    }

    pub fn remove(&mut self, item: Item) {
        let (cell, indexes) = item.placement();
        indexes.into_iter().for_each(|index| self.0[index].add(cell.negated()));
    }

    /// The sketch of both sets, which must be disjoint.
    pub fn union(&self, other: &Self) -> Self {
        let mut union = self.clone();
        union.0.iter_mut().zip(&other.0).for_each(|(cell, other)| cell.add(*other));
        union
    }

    /// `None` if the sets differ in too many items.
    pub fn difference(&self, other: &Self) -> Option<Difference> {
        let (mut rest, mut difference) = (self.clone(), Difference::default());
        rest.0.iter_mut().zip(&other.0).for_each(|(cell, other)| cell.add(other.negated()));
        // Taking out an item that is alone in a cell may leave others alone in theirs. Each empties a cell for good.
        for _ in 0..CELLS {
            if let Some(item) = rest.find_single(|cell| cell) {
                rest.remove(item);
                difference.only_here.push(item);
            } else if let Some(item) = rest.find_single(Cell::negated) {
                rest.insert(item);
                difference.only_there.push(item);
            } else {
                break;
            }
        }
        (rest == Self::default()).then_some(difference)
    }

    fn find_single(&self, signed: impl Fn(Cell) -> Cell) -> Option<Item> {
        self.0.iter().enumerate().filter(|(_, cell)| cell.items != 0).find_map(|(index, cell)| {
            let cell = signed(*cell);
            let item = Item { key: (cell.items >> 64) as u64, version: cell.items as u64 };
            let (alone, indexes) = item.placement();
            (alone == cell && indexes.contains(&index)).then_some(item)
        })
    }

    /// Base64 of a marker byte for each cell, followed by its sums unless it is empty. Trailing empty cells are omitted.
    pub fn encode(&self) -> String {
        let used = self.0.iter().rposition(|cell| *cell != Cell::default()).map_or(0, |last| last + 1);
        let mut bytes = Vec::new();
        for cell in &self.0[..used] {
            bytes.push(u8::from(*cell != Cell::default()));
            if *cell != Cell::default() {
                bytes.extend_from_slice(&cell.items.to_le_bytes());
                bytes.extend_from_slice(&cell.checksums.to_le_bytes());
            }
        }
        STANDARD.encode(bytes)
    }

    pub fn decode(text: &str) -> Option<Self> {
        let (bytes, mut sketch) = (STANDARD.decode(text).ok()?, Self::default());
        let mut rest = &bytes[..];
        for cell in &mut sketch.0 {
            if rest.split_off_first().is_some_and(|marker| *marker != 0) {
                cell.items = u128::from_le_bytes(rest.split_off(..16)?.try_into().ok()?);
                cell.checksums = u32::from_le_bytes(rest.split_off(..4)?.try_into().ok()?);
            }
        }
        rest.is_empty().then_some(sketch)
    }
}

impl Item {
    /// A cell with only this item, and the cells that the item belongs to.
    fn placement(self) -> (Cell, [usize; TABLES]) {
        let hash = mix(self.key ^ mix(self.version));
        let items = (u128::from(self.key) << 64) | u128::from(self.version);
        let [a, b, c, d] = (hash as u32).to_le_bytes().map(usize::from);
        (Cell { items, checksums: (hash >> 32) as u32 }, [a, 256 + b, 512 + c, 768 + d])
    }
}

impl Cell {
    fn add(&mut self, other: Self) {
        self.items = self.items.wrapping_add(other.items);
        self.checksums = self.checksums.wrapping_add(other.checksums);
    }

    fn negated(self) -> Self {
        Self { items: self.items.wrapping_neg(), checksums: self.checksums.wrapping_neg() }
    }
}

/// The finalizer of SplitMix64. A linear function would make every sum of items look like one item.
fn mix(value: u64) -> u64 {
    let value = (value ^ (value >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let value = (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    value ^ (value >> 31)
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;

    fn items(numbers: Range<u64>) -> Vec<Item> {
        let mut items: Vec<Item> = numbers.map(|n| Item { key: mix(2 * n + 1), version: mix(2 * n + 2) }).collect();
        items.sort_unstable();
        items
    }

    fn sketch(numbers: Range<u64>) -> Sketch {
        let mut sketch = Sketch::default();
        items(numbers).into_iter().for_each(|item| sketch.insert(item));
        Sketch::decode(&sketch.encode()).unwrap()
    }

    #[test]
    fn a_difference_of_700_is_listed_and_a_large_one_is_refused() {
        for start in (0..10).map(|round| round * 100_000) {
            let here = sketch(start..start + 5000);
            let mut found = here.difference(&sketch(start + 400..start + 5300)).unwrap();
            found.only_here.sort_unstable();
            found.only_there.sort_unstable();
            assert_eq!(found.only_here, items(start..start + 400));
            assert_eq!(found.only_there, items(start + 5000..start + 5300));
            assert!(here.difference(&sketch(start + 1000..start + 5000)).is_none());
        }
    }
}
