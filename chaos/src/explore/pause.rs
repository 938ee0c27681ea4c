//! How long the commits of a case may pause while no fault lasts.

use perennial_examples::verified_graph::LONG_BURST;

use super::case::Part;

/// For an election, a restart with its delay and a checkpoint, on a loaded machine with two cores.
const BASE_S: u64 = 8;

/// Seconds that a case gets on top if a step, a setting or a word of its graph contains one of these texts.
const ALLOWANCES: [(&[&str], u64); 5] = [
    // Some losses are noticed only after `heartbeat.timeout`, and connections are retried with a back-off.
    (
        &[
            "kill ",
            "stop ",
            "power-off ",
            "cut ",
            "mute ",
            "reset ",
            "drop ",
            "readdress ",
            "limit ",
            "-dns ",
            "lose-writes ",
            "foreign-member ",
        ],
        5,
    ),
    // Recovery may take several attempts, or a rollback.
    (&["deploy ", "damage ", "-disk ", "backup restore "], 8),
    // Transfers of the artifact and of the state take longer.
    (&["large-state", "latency: "], 5),
    // The replayed input can contain bursts of slow records.
    (&["slow "], 3),
    (&["turns-slow"], LONG_BURST.as_secs()),
];

/// In seconds. The limit of a case also suffices for its subsets.
pub(super) fn limit_s(parts: &[Part]) -> u64 {
    let mentions = |text: &str| parts.iter().any(|part| part.mentions(text));
    let granted = ALLOWANCES.into_iter().filter(|(texts, _)| texts.iter().copied().any(mentions));
    BASE_S + granted.map(|(_, seconds)| seconds).sum::<u64>()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_follows_from_the_faults_and_the_job() {
        for (word, steps, expected) in [
            ("map", "try pause $machine for 300ms..800ms", 8),
            ("map", "kill $leader for 2s,kill $machine,forget $machine", 13),
            ("large-state", "kill $machine", 18),
            ("slow 10", "deploy broken", 19),
            ("turns-slow", "sleep 1s", 34),
        ] {
            let steps = Part::Steps(0, steps.split(',').map(str::to_owned).collect());
            assert_eq!(limit_s(&[Part::Graph(word.to_owned()), steps]), expected, "{word}");
        }
    }
}
