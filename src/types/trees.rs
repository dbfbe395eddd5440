//! Builds a B-tree from an iterator without sorting.

/// `collect` into a `BTreeMap` or a `BTreeSet` sorts first, which compiles a copy of the sort for every type of item.
pub(crate) trait CollectTree: Iterator + Sized {
    /// Inserts the items one by one. As with `collect`, a repeated key gets its last value.
    fn collect_tree<C: Default + Extend<Self::Item> + IntoIterator<Item = Self::Item>>(self) -> C {
        let mut tree = C::default();
        tree.extend(self);
        tree
    }
}

impl<I: Iterator> CollectTree for I {}
