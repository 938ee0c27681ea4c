//! Which commands every member has to read, as `COMMANDS_READ` counts them. Without this key, those of the first release.
//!
//! Key: `06`. Value: `01`, then the number.

use super::Kind;

/// See the module.
pub(crate) struct Level;

impl Kind for Level {
    const PREFIX: u8 = 0x06;
    const NAME: &'static str = "metadata feature level";
    type Key = ();
    type Value = u32;

    fn layout((): &(), _: &mut Vec<u8>) {}
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kv::testing::check_golden;

    #[test]
    fn layout_is_frozen() {
        check_golden::<Level>(&(), &2, "06", "0102");
    }
}
