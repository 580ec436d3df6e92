//! What an operator asks about incidents, and its form on the wire.

use pgaa_core::rows::RowValues;
use pgaa_proto::v1 as wire;

/// Shows or decides incidents.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum IncidentAct {
    /// Shows one in full, or lists all.
    Show(Option<i64>),
    /// Leaves the rows of one, or of all, as they are.
    Accept(Option<i64>),
    /// Writes the lost version back, with these values changed.
    Restore(i64, RowValues),
    /// Makes the rows that refer to the lost row refer to the one that stayed.
    Merge(i64),
}

impl From<IncidentAct> for wire::IncidentAct {
    fn from(act: IncidentAct) -> wire::IncidentAct {
        let (verb, id, values) = match act {
            IncidentAct::Show(id) => ("show", id, RowValues::new()),
            IncidentAct::Accept(id) => ("accept", id, RowValues::new()),
            IncidentAct::Restore(id, values) => ("restore", Some(id), values),
            IncidentAct::Merge(id) => ("merge", Some(id), RowValues::new()),
        };
        let values = values
            .into_iter()
            .map(|(column, text)| wire::ChangedValue { column, text })
            .collect();
        wire::IncidentAct {
            verb: verb.to_owned(),
            id,
            values,
        }
    }
}

impl IncidentAct {
    /// `None` for a request that this agent doesn't know.
    pub(super) fn from_wire(act: wire::IncidentAct) -> Option<IncidentAct> {
        let values = act
            .values
            .into_iter()
            .map(|value| (value.column, value.text));
        Some(match act.verb.as_str() {
            "show" => IncidentAct::Show(act.id),
            "accept" => IncidentAct::Accept(act.id),
            "restore" => IncidentAct::Restore(act.id?, values.collect()),
            "merge" => IncidentAct::Merge(act.id?),
            _ => return None,
        })
    }
}
