//! Which flags the user typed, for commands that must distinguish a flag's absence from its default.

use clap::parser::ValueSource;
use clap::{ArgMatches, Args, Command, FromArgMatches};

/// The ids of the flags on the command line. An id is the name of the flag's field.
///
/// This must be a command's first field, because parsing the other fields removes their flags from the matches.
#[derive(Debug)]
pub struct GivenFlags(Vec<String>);

impl GivenFlags {
    pub fn contains(&self, id: &str) -> bool {
        self.0.iter().any(|given| given == id)
    }

    /// The name of the first of the flags `F` that is on the command line.
    pub fn first_of<F: Args>(&self) -> Option<String> {
        let flags = F::augment_args(Command::new(""));
        let mut flags = flags.get_arguments();
        let given = flags.find(|flag| self.contains(flag.get_id().as_str()))?;
        given.get_long().map(str::to_owned)
    }
}

impl FromArgMatches for GivenFlags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let ids = matches.ids().map(|id| id.as_str().to_owned());
        let given = ids.filter(|id| matches.value_source(id) == Some(ValueSource::CommandLine));
        Ok(Self(given.collect()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

impl Args for GivenFlags {
    fn augment_args(command: Command) -> Command {
        command
    }

    fn augment_args_for_update(command: Command) -> Command {
        command
    }
}
