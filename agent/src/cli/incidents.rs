//! The `conflict` commands that show and decide incidents.

use super::args::{Output, OutputArg};
use crate::control::{Act, IncidentAct};
use clap::Subcommand;

/// `conflict`, for incidents.
#[derive(Debug, Subcommand)]
pub enum IncidentCommand {
    /// List the incidents that wait for a decision, or show the rows of one in full
    Show {
        /// Its number
        incident: Option<i64>,
        #[command(flatten)]
        output: OutputArg,
    },
    /// Write back the row or update that lost a collision on a unique value
    Restore {
        /// Its number, as `conflict show` lists it
        incident: i64,
        /// Give a column another value, so that both rows can exist
        #[arg(long, value_name = "COLUMN=TEXT", value_parser = assignment)]
        value: Vec<(String, String)>,
        /// Set a column to NULL
        #[arg(long, value_name = "COLUMN")]
        null: Vec<String>,
    },
    /// Make the rows that refer to a removed row refer to the row that stayed
    Merge {
        /// Its number, as `conflict show` lists it
        incident: i64,
    },
    /// Leave the rows of an incident as they are
    Accept {
        /// Its number, as `conflict show` lists it
        #[arg(required_unless_present = "all")]
        incident: Option<i64>,
        /// Accept all incidents
        #[arg(long, conflicts_with = "incident")]
        all: bool,
    },
}

fn assignment(text: &str) -> Result<(String, String), &'static str> {
    let (column, value) = text.split_once('=').ok_or("write it as COLUMN=TEXT")?;
    Ok((column.to_owned(), value.to_owned()))
}

impl IncidentCommand {
    /// What the agent is asked, and how its answer is printed.
    pub fn into_act(self) -> (Act, Output) {
        let act = match self {
            IncidentCommand::Show { incident, output } => {
                return (Act::Incident(IncidentAct::Show(incident)), output.output);
            }
            IncidentCommand::Restore {
                incident,
                value,
                null,
            } => {
                let values = value.into_iter().map(|(column, text)| (column, Some(text)));
                let nulls = null.into_iter().map(|column| (column, None));
                IncidentAct::Restore(incident, values.chain(nulls).collect())
            }
            IncidentCommand::Merge { incident } => IncidentAct::Merge(incident),
            IncidentCommand::Accept { incident, .. } => IncidentAct::Accept(incident),
        };
        (Act::Incident(act), Output::Text)
    }
}
