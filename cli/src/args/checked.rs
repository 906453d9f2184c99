//! Arguments with rules that clap cannot express. Breaking them is a usage error too.

use clap::error::ErrorKind;
use clap::{ArgMatches, Args, Command, Error, FromArgMatches};

/// A value that is made of parsed arguments.
pub trait FromRaw: Sized {
    type Raw: Args;

    /// `matches` has the order of the arguments.
    fn from_raw(raw: Self::Raw, matches: &ArgMatches) -> Result<Self, String>;
}

/// Lets such a value take the place of its arguments.
#[derive(Debug, Clone)]
pub struct Checked<T>(pub T);

impl<T: FromRaw> FromArgMatches for Checked<T> {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, Error> {
        let value = T::from_raw(T::Raw::from_arg_matches(matches)?, matches);
        value.map(Self).map_err(|reason| Error::raw(ErrorKind::ValueValidation, reason + "\n"))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), Error> {
        Self::from_arg_matches(matches).map(|new| *self = new)
    }
}

impl<T: FromRaw> Args for Checked<T> {
    fn augment_args(command: Command) -> Command {
        T::Raw::augment_args(command)
    }

    fn augment_args_for_update(command: Command) -> Command {
        T::Raw::augment_args_for_update(command)
    }
}
