//! Divides the address space into classes: sets of addresses on which each of several maps has a single value.

use hashbrown::HashMap;

/// The most classes in one trie. More would double the size of its entries, and each costs four bytes in every
/// map. A map that would exceed the limit starts another trie.
const CLASSES_MAX: usize = 1 << 15;
const NO_VALUE: u32 = u32::MAX;

/// The [runs](super::runs) of the classes. Unlike a trie, these arrays can be refined in place.
pub(super) struct AddressPartition {
    starts: Vec<u64>,
    classes: Vec<u16>,
    class_count: u32,
}

impl AddressPartition {
    pub(super) fn new() -> AddressPartition {
        AddressPartition { starts: vec![0], classes: vec![0], class_count: 1 }
    }

    pub(super) fn into_runs(self) -> impl Iterator<Item = (u64, u32)> {
        self.starts.into_iter().zip(self.classes.into_iter().map(u32::from))
    }

    /// Splits the classes on which `runs` has several values, and returns the previous class and the value of each
    /// class. Existing classes keep their numbers. Changes nothing if there would be too many classes.
    pub(super) fn refine(&mut self, runs: impl Iterator<Item = (u64, u32)>) -> Option<Vec<[u32; 2]>> {
        let mut pairs = (0..self.class_count).map(|class| [class, NO_VALUE]).collect();
        let Some(added) = self.reclassify(runs, &mut pairs) else {
            self.classes.iter_mut().for_each(|class| *class = pairs[usize::from(*class)][0] as u16);
            return None;
        };
        self.insert_runs(added);
        self.class_count = pairs.len() as u32;
        Some(pairs)
    }

    /// Updates the classes of the existing runs, and returns the starts and classes of the new ones.
    fn reclassify(
        &mut self,
        runs: impl Iterator<Item = (u64, u32)>,
        pairs: &mut Vec<[u32; 2]>,
    ) -> Option<(Vec<u64>, Vec<u16>)> {
        let mut split_classes = HashMap::<[u32; 2], usize>::default();
        let mut new_class = |old: u16, value: u32| {
            let first_value = &mut pairs[usize::from(old)][1];
            if *first_value == value || *first_value == NO_VALUE {
                *first_value = value;
                return Some(old);
            }
            let class = *split_classes.entry([old.into(), value]).or_insert_with_key(|pair| {
                pairs.push(*pair);
                pairs.len() - 1
            });
            (class < CLASSES_MAX).then_some(class as u16)
        };
        let mut added_starts = Vec::new();
        let mut added_classes = Vec::new();
        let mut runs = runs.peekable();
        let mut index = 0;
        let mut old_class = 0;
        while let Some((start, value)) = runs.next() {
            let last = runs.peek().map_or(u64::MAX, |next| next.0 - 1);
            if self.starts.get(index) != Some(&start) {
                added_starts.push(start);
                added_classes.push(new_class(old_class, value)?);
            }
            while self.starts.get(index).is_some_and(|start| *start <= last) {
                old_class = self.classes[index];
                self.classes[index] = new_class(old_class, value)?;
                index += 1;
            }
        }
        Some((added_starts, added_classes))
    }

    /// Merges sorted runs in from the back, which needs no copy of the arrays.
    fn insert_runs(&mut self, (starts, classes): (Vec<u64>, Vec<u16>)) {
        let mut unmoved = self.starts.len();
        self.starts.resize(unmoved + starts.len(), 0);
        self.classes.resize(unmoved + starts.len(), 0);
        for (offset, (start, class)) in starts.into_iter().zip(classes).enumerate().rev() {
            while self.starts[unmoved - 1] > start {
                self.starts[unmoved + offset] = self.starts[unmoved - 1];
                self.classes[unmoved + offset] = self.classes[unmoved - 1];
                unmoved -= 1;
            }
            (self.starts[unmoved + offset], self.classes[unmoved + offset]) = (start, class);
        }
    }
}
