//! The file sink's pending transactions, for jobs of 0.1.0. Later releases skip unknown fields by the checkpoint's layouts.

use perennial_types::layout::{Conversion, Layout, TRANSACTIONS, TypeLayout};
use perennial_types::{DecodeError, OperatorRestore};

use super::LegacyFormat;

/// The fields of a part file in 0.1.0. Later releases append others.
const PART_FIELDS: [&str; 5] = ["subtask", "attempt", "checkpoint", "counter", "bucket"];

impl LegacyFormat {
    /// Removes the fields that the job would misread from the transactions of a file sink. Other operators stay unchanged.
    pub fn downgrade_transactions(self, operator: &mut OperatorRestore) -> Result<(), DecodeError> {
        let mut states = operator.taken.iter().flat_map(|taken| &taken.states);
        let state = states.find(|state| state.name == TRANSACTIONS && state.types.1 == "FileTransaction");
        let Some(state) = state.filter(|_| self == Self::WithoutLayouts) else { return Ok(()) };
        let conversion = Conversion::new(&state.value, &first_release_layout(state.value.clone()), None);
        if let Some(conversion) = conversion.map_err(|_| DecodeError::Invalid("layout"))? {
            for transaction in &mut operator.list {
                *transaction = conversion.convert_all(transaction)?;
            }
        }
        Ok(())
    }
}

fn first_release_layout(mut layout: Layout) -> Layout {
    for declared in &mut layout.types {
        if let TypeLayout::Struct { fields, .. } = declared
            && fields.iter().take(PART_FIELDS.len()).map(|field| field.name.as_str()).eq(PART_FIELDS)
        {
            fields.truncate(PART_FIELDS.len());
        }
    }
    layout
}
