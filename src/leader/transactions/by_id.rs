//! A map by transactional id that keeps the entry in use outside its tree.
//!
//! The steps of one request look their id up about twenty times. Only the first of them searches the tree.

use std::collections::BTreeMap;
use std::sync::Arc;

/// See the module. Iteration is in the order of the ids.
#[derive(Debug, Default)]
pub(super) struct ById<T> {
    /// It has a placeholder for the entry in use.
    tree: BTreeMap<Arc<str>, T>,
    /// The entry that was last borrowed mutably.
    in_use: Option<(Arc<str>, T)>,
}

impl<T: Default> ById<T> {
    pub fn get(&self, id: &str) -> Option<&T> {
        match &self.in_use {
            Some((used, value)) if **used == *id => Some(value),
            _ => self.tree.get(id),
        }
    }

    pub fn get_mut(&mut self, id: &str) -> Option<&mut T> {
        if self.in_use.as_ref().is_none_or(|(used, _)| **used != *id) {
            self.put_back();
            let from_id = (std::ops::Bound::Included(id), std::ops::Bound::Unbounded);
            let (key, value) = self.tree.range_mut::<str, _>(from_id).next().filter(|(key, _)| ***key == *id)?;
            self.in_use = Some((key.clone(), std::mem::take(value)));
        }
        self.in_use.as_mut().map(|(_, value)| value)
    }

    /// Returns the id's entry, and creates it if necessary.
    pub fn or_default(&mut self, id: &Arc<str>) -> &mut T {
        if self.get_mut(id).is_none() {
            self.tree.insert(id.clone(), T::default());
        }
        self.get_mut(id).expect("the tree has the id")
    }

    pub fn remove(&mut self, id: &str) {
        self.in_use.take_if(|(used, _)| **used == *id);
        self.tree.remove(id);
    }

    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.put_back();
        self.tree.values_mut()
    }

    pub fn into_values(mut self) -> impl Iterator<Item = T> {
        self.put_back();
        self.tree.into_values()
    }

    fn put_back(&mut self) {
        if let Some((id, value)) = self.in_use.take() {
            *self.tree.get_mut(&id).expect("the entry in use has a placeholder") = value;
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_map_by_id_behaves_like_an_ordered_map(steps in prop::collection::vec((0..4_u8, "[a-c]{0,2}"), 0..60)) {
            let mut map = ById::<u32>::default();
            let mut model = BTreeMap::<Arc<str>, u32>::new();
            for (operation, id) in steps {
                let id = Arc::<str>::from(id);
                match operation {
                    0 => [map.or_default(&id), model.entry(id.clone()).or_default()].into_iter().for_each(|n| *n += 1),
                    1 => map.get_mut(&id).into_iter().chain(model.get_mut(&id)).for_each(|n| *n += 10),
                    2 => map.values_mut().chain(model.values_mut()).for_each(|n| *n += 100),
                    _ => {
                        map.remove(&id);
                        model.remove(&id);
                    }
                }
                prop_assert_eq!(map.get(&id), model.get(&id));
                prop_assert!(model.iter().all(|(id, value)| map.get(id) == Some(value)));
            }
            prop_assert!(map.into_values().eq(model.into_values()));
        }
    }
}
