//! Lists in one argument, whose items may have spaces around them, such as `a, b`.

use std::ffi::OsStr;
use std::str::FromStr;

use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};
use clap::{Arg, Command, Error};
use hcube_core::access::Right;

/// Parses an item.
pub fn item<T: FromStr>(text: &str) -> Result<T, T::Err> {
    text.trim().parse()
}

/// Parses a verb. Lists all of them in the help and in shell completions.
pub fn verb() -> impl TypedValueParser<Value = Right> {
    VerbParser(PossibleValuesParser::new(Right::ALL.map(Right::as_str)))
}

#[derive(Clone)]
struct VerbParser(PossibleValuesParser);

impl TypedValueParser for VerbParser {
    type Value = Right;

    fn parse_ref(&self, command: &Command, arg: Option<&Arg>, value: &OsStr) -> Result<Right, Error> {
        let item = value.to_str().map_or(value, |text| OsStr::new(text.trim()));
        self.0
            .clone()
            .try_map(|text| Right::ALL.into_iter().find(|right| right.as_str() == text).ok_or("unknown verb"))
            .parse_ref(command, arg, item)
    }

    fn possible_values(&self) -> Option<Box<dyn Iterator<Item = PossibleValue> + '_>> {
        self.0.possible_values()
    }
}
