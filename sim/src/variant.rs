//! The options of a run other than its seed: profile, scenario and mutant. They are passed
//! unchanged to each seed's process.

use clap::{Args, ValueEnum};

use crate::config::{Config, Faults};
use crate::mutant::Mutant;
use crate::scenario::Scenario;
use std::time::Duration;

/// The set of faults in a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Profile {
    /// The seed turns each class on or off.
    Swarm,
    /// No faults.
    Calm,
    /// All classes, one fault after the other.
    Storm,
    /// Only the network fails.
    Network,
    /// Processes and disks fail.
    Processes,
    /// Only the object store fails.
    Store,
    /// The seed's faults, for five minutes.
    Long,
}

/// The options of a run other than its seed.
#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct Variant {
    /// Set of faults to inject
    #[arg(long, value_enum, default_value_t = Profile::Swarm)]
    pub(crate) profile: Profile,
    /// Script to run instead of random faults
    #[arg(long, value_enum)]
    pub(crate) scenario: Option<Scenario>,
    /// Break a guarantee on purpose; the run must fail
    #[arg(long, value_enum)]
    pub(crate) mutant: Option<Mutant>,
}

/// The number of spare coordinators in runs with membership changes.
const SPARES: u64 = 2;

fn name_of(value: &impl ValueEnum) -> String {
    value
        .to_possible_value()
        .map(|value| value.get_name().to_owned())
        .unwrap_or_default()
}

impl Variant {
    /// The default variant.
    pub(crate) const PLAIN: Self = Self {
        profile: Profile::Swarm,
        scenario: None,
        mutant: None,
    };

    /// Returns the command-line arguments that select this variant.
    pub(crate) fn arguments(self) -> Vec<String> {
        let mut words = Vec::new();
        if self.profile != Profile::Swarm {
            words.push(format!("--profile={}", name_of(&self.profile)));
        }
        words.extend(
            self.scenario
                .map(|scenario| format!("--scenario={}", name_of(&scenario))),
        );
        words.extend(
            self.mutant
                .map(|mutant| format!("--mutant={}", name_of(&mutant))),
        );
        words
    }

    /// Returns the parameters of a run with this seed.
    pub(crate) fn config(self, seed: u64) -> Config {
        let drawn = Config {
            mutant: self.mutant,
            ..Config::from_seed(seed)
        };
        let drawn = Config {
            log_source: drawn.log_source || self.mutant.is_some_and(Mutant::needs_log),
            ..drawn
        };
        let shaped = self.profile.shape(drawn);
        let shaped = match self.scenario {
            Some(scenario) => scenario.shape(shaped),
            None => shaped,
        };
        Config {
            spares: if shaped.faults.membership { SPARES } else { 0 },
            ..shaped
        }
    }
}

impl Profile {
    fn shape(self, config: Config) -> Config {
        let faults = config.faults;
        let faults = match self {
            Self::Swarm | Self::Long => faults,
            Self::Calm => Faults::NONE,
            Self::Storm => Faults::ALL,
            Self::Network => Faults {
                partitions: true,
                one_way_partitions: true,
                isolations: true,
                pauses: true,
                region_cuts: true,
                slow_links: true,
                loss: true,
                ..Faults::NONE
            },
            Self::Processes => Faults {
                source_connections: true,
                coordinator_crashes: true,
                worker_crashes: true,
                member_crashes: true,
                blackouts: true,
                full_disks: true,
                slow_disks: true,
                membership: true,
                rolling_restarts: true,
                ..Faults::NONE
            },
            Self::Store => Faults {
                store_rejections: true,
                store_lost_answers: true,
                store_delays: true,
                store_cut_reads: true,
                store_holds: true,
                store_throttling: true,
                store_flipped_bits: true,
                ..Faults::NONE
            },
        };
        let config = Config { faults, ..config };
        match self {
            Self::Storm => Config {
                fault_interval: Duration::from_millis(400),
                ..config
            },
            Self::Long => Config {
                chaos: Duration::from_secs(300),
                ..config
            },
            _ => config,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_handed_on_says_the_same() {
        #[derive(clap::Parser)]
        struct Words {
            #[command(flatten)]
            variant: Variant,
        }
        for profile in Profile::value_variants() {
            let variant = Variant {
                profile: *profile,
                scenario: Some(Scenario::Zombie),
                mutant: Some(Mutant::LyingDisk),
            };
            let words = std::iter::once("sim".to_owned()).chain(variant.arguments());
            let read = <Words as clap::Parser>::try_parse_from(words)
                .expect("good words")
                .variant;
            assert_eq!(read.config(7), variant.config(7));
        }
        assert!(Variant::PLAIN.arguments().is_empty());
    }

    #[test]
    fn a_calm_run_has_no_faults_and_a_storm_has_all() {
        let with = |profile| {
            Variant {
                profile,
                ..Variant::PLAIN
            }
            .config(1)
            .faults
            .named()
        };
        assert!(with(Profile::Calm).iter().all(|(_, on)| !on));
        assert!(with(Profile::Storm).iter().all(|(_, on)| *on));
    }
}
