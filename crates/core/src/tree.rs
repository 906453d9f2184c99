//! Fills B-trees in code that seldom runs, or with few items.

/// An alternative to `collect`, which compiles a stable sort for each use with a B-tree.
pub trait CollectTree: Iterator + Sized {
    /// Inserts the items one by one. As with `collect`, a key keeps its last value.
    fn collect_tree<T: Default + Extend<Self::Item>>(self) -> T {
        let mut tree = T::default();
        tree.extend(self);
        tree
    }
}

impl<I: Iterator> CollectTree for I {}
