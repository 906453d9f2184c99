//! Whose view of the hypercube a client asks for.

use crate::error::Problem;
use crate::query::pairs;

/// Query parameters of `GET /v1/cluster`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ClusterQuery {
    /// Whether the peer asks all members, so that the response has the state of each member and the leader of each slot.
    pub whole: bool,
}

impl ClusterQuery {
    /// Parses a query string without its `?`. Other parameters are ignored, as by peers of feature level 1.
    ///
    /// # Errors
    /// `invalid-argument`.
    pub fn parse(query: &str) -> Result<Self, Problem> {
        let pairs = pairs(query)?;
        let whole = pairs.iter().find(|(name, _)| name == "whole");
        let whole = whole.map_or(Ok(false), |(_, value)| value.parse());
        let whole = whole.map_err(|_| Problem::invalid("whole: use true or false"))?;
        Ok(Self { whole })
    }

    /// Returns the query string without `?`.
    #[must_use]
    pub fn to_query(self) -> &'static str {
        if self.whole { "whole=true" } else { "" }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queries_are_parsed_as_they_are_written() {
        for whole in [false, true] {
            let query = ClusterQuery { whole };
            assert_eq!(ClusterQuery::parse(query.to_query()), Ok(query));
        }
        assert_eq!(ClusterQuery::parse("pretty=1"), Ok(ClusterQuery::default()));
        assert!(ClusterQuery::parse("whole=1").is_err());
    }
}
