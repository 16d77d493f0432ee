//! The text form of a schedule, with one round per line:
//!
//! ```text
//! wait 2s                      # time without faults
//! kill leader:orders:0 for 5s
//! delay 2 for 6s by 300ms and freeze controller for 1.5s after 1s
//! stop app for 0.5s and freeze leader for 6s at start
//! ```

use std::{fmt, time::Duration};

use crate::fault::{Action, Cue, Fault, Kind, Round, STUTTER_PERIOD, Target};

/// The default time without faults before a round, if no `wait` line precedes it.
const WAIT: Duration = Duration::from_secs(2);
/// The longest duration of a run, and of anything in it.
pub const DURATION_MAX: Duration = Duration::from_hours(24);
const SYNTAX: &str = "expected `FAULT TARGET for DURATION`, such as `kill leader for 5s`";

/// Parses a scenario into its rounds, each with its line number. An error starts with `line N`.
pub fn parse(text: &str, kinds: &'static [Kind]) -> Result<Vec<(usize, Round)>, String> {
    let mut rounds = Vec::new();
    let mut wait = None;
    for (number, line) in (1..).zip(text.lines()) {
        let at_line = |error: String| format!("line {number}: {error}");
        let words = line.split_whitespace();
        let words: Vec<&str> = words.take_while(|word| !word.starts_with('#')).collect();
        match words[..] {
            [] => {}
            ["wait", time] => {
                let (_, before) = wait.unwrap_or_default();
                wait = Some((number, before + duration(time).map_err(at_line)?));
            }
            ["wait", ..] => return Err(at_line("expected `wait DURATION`".to_owned())),
            _ => {
                let faults = faults(&words, kinds).map_err(at_line)?;
                let wait = wait.take().map_or(WAIT, |(_, wait)| wait);
                rounds.push((number, Round { wait, faults }));
            }
        }
    }
    if rounds.is_empty() && wait.is_none() {
        return Err(format!("there is no fault; {SYNTAX}"));
    }
    rounds.extend(wait.map(|(number, wait)| {
        (
            number,
            Round {
                wait,
                faults: Vec::new(),
            },
        )
    }));
    Ok(rounds)
}

fn faults(words: &[&str], kinds: &'static [Kind]) -> Result<Vec<Fault>, String> {
    let mut faults: Vec<Fault> = Vec::new();
    for words in words.split(|word| *word == "and") {
        let fault = fault(words, kinds)?;
        let collides = |other: &&Fault| {
            let is_same_node =
                matches!(fault.target, Target::Node(_)) && other.target == fault.target;
            let has_all = fault.target == Target::All || other.target == Target::All;
            let hit_nodes = !fault.target.is_application() && !other.target.is_application();
            hit_nodes && other.kind.shares_resource(fault.kind) && (is_same_node || has_all)
        };
        if let Some(other) = faults.iter().find(collides) {
            let first = other.kind.name;
            let second = fault.kind.name;
            return Err(format!("{first} and {second} cannot hit one node together"));
        }
        let earlier = faults.iter().find(|other| other.target.is_application());
        if earlier.is_some() && fault.target.is_application() {
            return Err("a line can have only one fault of the application".to_owned());
        }
        if fault.cue.is_some() && !earlier.is_some_and(|other| other.kind.moves_partitions()) {
            return Err("`at` is for a node's fault that follows a kill, stop, freeze or rebalance \
                        of the application, as in `stop app for 1s and freeze leader for 6s at start`"
                .to_owned());
        }
        faults.push(fault);
    }
    Ok(faults)
}

fn fault(words: &[&str], kinds: &'static [Kind]) -> Result<Fault, String> {
    let kind = Kind::named(words.first().ok_or(SYNTAX)?, kinds)?;
    let [_, target, "for", time, options @ ..] = words else {
        return Err(SYNTAX.to_owned());
    };
    let mut fault = Fault {
        kind,
        target: kind.target(target)?,
        duration: duration(time)?,
        after: Duration::ZERO,
        cue: None,
        latency: kind.latency.unwrap_or_default(),
    };
    for option in options.chunks(2) {
        match option {
            ["after", time] => fault.after = duration(time)?,
            ["at", "start"] => fault.cue = Some(Cue::Start),
            ["at", "fetch"] => fault.cue = Some(Cue::Fetch),
            ["by", time] if kind.latency.is_some() => fault.latency = duration(time)?,
            _ => {
                return Err(format!(
                    "unexpected {:?}; only `after DURATION`, `at start`, `at fetch`, `by DURATION` \
                     (for delay, stutter and slow-disk) or `and` can follow a fault",
                    option.join(" ")
                ));
            }
        }
    }
    if kind.action == Action::Stutter && fault.latency >= STUTTER_PERIOD {
        return Err("a stutter must be shorter than 1s; use freeze".to_owned());
    }
    Ok(fault)
}

fn duration(text: &str) -> Result<Duration, String> {
    let parsed = ottla_text::parse_duration(text).ok();
    let parsed = parsed.filter(|duration| *duration <= DURATION_MAX);
    parsed.ok_or_else(|| format!("{text:?} is not a duration up to 24h, such as 500ms, 2.5s or 1m"))
}

/// Writes rounds as a scenario that [`parse`] reads back.
pub(crate) fn print(rounds: &[Round]) -> String {
    let lines = |round: &Round| match round.faults[..] {
        [] => format!("wait {}s\n", seconds(round.wait)),
        _ => format!("wait {}s\n{round}\n", seconds(round.wait)),
    };
    rounds.iter().map(lines).collect()
}

/// Unlike `as_secs_f64`, which gives 1.1400000000000001, this has at most three decimals.
fn seconds(duration: Duration) -> f64 {
    duration.as_millis() as f64 / 1e3
}

/// Formats the round as a line of a scenario, without the preceding `wait` line.
impl fmt::Display for Round {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, fault) in self.faults.iter().enumerate() {
            let and = if index == 0 { "" } else { " and " };
            let name = fault.kind.name;
            let duration = seconds(fault.duration);
            write!(f, "{and}{name} {} for {duration}s", fault.target)?;
            if fault.latency != fault.kind.latency.unwrap_or_default() {
                write!(f, " by {}ms", fault.latency.as_millis())?;
            }
            if !fault.after.is_zero() {
                write!(f, " after {}s", seconds(fault.after))?;
            }
            if let Some(cue) = fault.cue {
                write!(f, " at {}", cue.name())?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fault::KINDS;

    #[test]
    fn durations_are_printed_as_they_were_written() {
        let text = "wait 1.14s\nkill 1 for 1.118s after 1.36s\n";
        let (_, round) = parse(text, KINDS).unwrap().remove(0);
        assert_eq!(print(&[round]), text);
    }

    #[test]
    fn a_scenario_is_parsed_with_line_numbers_and_printed_in_normal_form() {
        let text = "# comment\nkill leader:orders:0 for 5s # why\n\nwait 1m\nwait 500ms\n\
                    delay 2 for 6s by 0.3s and freeze coordinator:a:b for 1.1s after 1s\n";
        let (lines, rounds): (Vec<_>, Vec<_>) = parse(text, KINDS).unwrap().into_iter().unzip();
        assert_eq!(lines, [2, 6]);
        assert_eq!(
            print(&rounds),
            "wait 2s\nkill leader:orders:0 for 5s\nwait 60.5s\n\
             delay 2 for 6s by 300ms and freeze coordinator:a:b for 1.1s after 1s\n"
        );
    }

    #[test]
    fn faults_of_nodes_and_of_the_application_can_overlap_or_be_absent() {
        for lines in [
            "wait 2s\ndelay leader for 20s and kill app for 0.5s after 1s\n",
            "wait 2s\nkill all for 6s and kill app for 1s\n",
            "wait 2s\nstop app for 0.5s and freeze leader for 6s at fetch\n",
            "wait 20s\n",
        ] {
            let rounds = parse(lines, KINDS).unwrap().into_iter();
            assert_eq!(
                print(&Vec::from_iter(rounds.map(|(_, round)| round))),
                lines
            );
        }
    }

    #[test]
    fn a_scenario_error_names_its_line_and_cause() {
        for (line, cause) in [
            ("crash 1 for 1s", "the faults are kill, stop"),
            ("kill 1 5s", "expected `FAULT TARGET for DURATION`"),
            ("kill 1 for 1s and", "expected `FAULT TARGET for DURATION`"),
            ("kill leader:t:x for 1s", "invalid target"),
            ("kill -1 for 1s", "invalid target"),
            ("kill 1 for 5", "not a duration"),
            ("kill 1 for -1s", "not a duration"),
            ("kill 1 for 1e30h", "not a duration"),
            ("kill 1 for 1s by 1s", "unexpected \"by 1s\""),
            ("stutter 1 for 5s by 1s", "shorter than 1s"),
            ("isolate all for 1s", "hits one node"),
            ("kill 1 for 1s and freeze 1 for 1s", "cannot hit one node"),
            ("kill all for 1s and stop leader for 1s", "cannot hit one"),
            ("wait", "expected `wait DURATION`"),
            ("wipe app for 1s", "cannot hit app"),
            ("poison 1 for 1s", "only target"),
            ("kill app for 1s and stop app for 1s", "only one fault"),
            ("kill 1 for 1s at start and kill app for 1s", "`at` is for"),
            ("error app for 1s and kill 1 for 1s at fetch", "`at` is for"),
            ("kill app for 1s and kill 1 for 1s at end", "`at start`"),
        ] {
            let error = parse(&format!("kill 1 for 1s\n{line}"), KINDS).unwrap_err();
            assert!(error.starts_with("line 2: "), "{line}: {error}");
            assert!(error.contains(cause), "{line}: {error}");
        }
        assert!(parse("# nothing", KINDS).is_err());
        assert_eq!(
            parse("kill app:after-commit for 1s\nwait 9s", KINDS)
                .unwrap()
                .len(),
            2
        );
    }
}
