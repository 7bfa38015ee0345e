//! The commands, with one module for each noun.

/// Declares a noun's verbs, each with the type that holds its flags and runs it.
macro_rules! verbs {
    ($(#[$noun_attribute:meta])* $noun:ident { $($(#[$attribute:meta])* $verb:ident($flags:ty),)* }) => {
        $(#[$noun_attribute])*
        #[derive(Debug, clap::Subcommand)]
        pub enum $noun {
            $($(#[$attribute])* $verb($flags),)*
        }

        impl $noun {
            pub async fn run(
                self,
            ) -> Result<crate::cli::output::command_result::CommandOutput, corndogs_console::CommandError> {
                match self {
                    // Unboxed, all futures would be compiled into one huge function.
                    $(Self::$verb(flags) => Box::pin(flags.run()).await,)*
                }
            }
        }
    };
}

pub mod access;
pub mod audit;
pub mod backup;
pub mod bench;
pub mod cluster;
pub mod dead;
pub mod limit;
pub mod notifications;
pub mod overview;
pub mod postgres;
pub mod queue;
pub mod run;
pub mod runs;
pub mod schedule;
pub mod settings;
pub mod stats;
pub mod task;
pub mod work;
pub mod worker;
