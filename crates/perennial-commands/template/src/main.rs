use std::process::ExitCode;

use NAME::{chaos, counts, visits};
use perennial::prelude::*;

fn main() -> ExitCode {
    JobRegistry::new().job("counts", counts).job("visits", visits).job("chaos", chaos).run()
}
