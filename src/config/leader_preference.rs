//! The value of `default_leaders_preference`: the racks whose nodes should lead. The syntax is Redpanda's.

use std::fmt;

/// What a valid value looks like, for error messages.
pub(crate) const EXPECTED: &str = "none, racks:RACK,RACK or ordered_racks:RACK,RACK";

/// The preferred racks. The default prefers none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct LeaderPreference {
    racks: Vec<String>,
    /// An earlier rack is preferred to a later one.
    is_ordered: bool,
}

impl LeaderPreference {
    /// Reads a value. Spaces around its parts are ignored.
    pub fn parse(value: &str) -> Option<Self> {
        let value = value.trim();
        if value.is_empty() || value.eq_ignore_ascii_case("none") {
            return Some(Self::default());
        }
        let (kind, list) = value.split_once(':')?;
        let is_ordered = match kind.trim().to_ascii_lowercase().as_str() {
            "racks" => false,
            "ordered_racks" => true,
            _ => return None,
        };
        let racks: Vec<String> = list.split(',').map(|rack| rack.trim().to_owned()).collect();
        racks.iter().all(|rack| !rack.is_empty()).then_some(Self { racks, is_ordered })
    }

    /// Returns the rank of a node's rack. Lower ranks are preferred.
    pub fn rank(&self, rack: Option<&str>) -> usize {
        match self.racks.iter().position(|preferred| Some(preferred.as_str()) == rack) {
            Some(position) if self.is_ordered => position,
            Some(_) => 0,
            None => self.racks.len(),
        }
    }

    /// Returns whether racks are preferred, and none of these is among them.
    pub fn matches_none<'a>(&self, mut racks: impl Iterator<Item = Option<&'a str>>) -> bool {
        !self.racks.is_empty() && racks.all(|rack| self.rank(rack) == self.racks.len())
    }
}

impl fmt::Display for LeaderPreference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.racks.is_empty() {
            return f.write_str("none");
        }
        write!(f, "{}:{}", if self.is_ordered { "ordered_racks" } else { "racks" }, self.racks.join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_preference_ranks_the_racks_that_it_lists_first() {
        for (value, shown, ranks) in [
            (" None", "none", [0, 0, 0, 0]),
            ("racks: b, a", "racks:b,a", [0, 0, 2, 2]),
            ("Ordered_Racks:b,a ", "ordered_racks:b,a", [1, 0, 2, 2]),
        ] {
            let preference = LeaderPreference::parse(value).unwrap();
            assert_eq!(preference.to_string(), shown);
            assert_eq!([Some("a"), Some("b"), Some("c"), None].map(|rack| preference.rank(rack)), ranks, "{value}");
            assert_eq!(preference.matches_none([Some("c"), None].into_iter()), shown != "none");
        }
    }

    #[test]
    fn a_preference_without_its_kind_or_with_an_empty_rack_is_invalid() {
        for value in ["b", "racks", "racks:", "racks:a,,b", "zones:a"] {
            assert_eq!(LeaderPreference::parse(value), None, "{value}");
        }
    }
}
