//! Saves the report and the scenario of a run, and tells the user how to go on.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use ottla_chaos::{ChaosError, Outcome, Verdict};

use super::arguments::ChaosArguments;

/// Writes the report, and after shrinking the scenario beside it. Returns lines for the user.
pub(super) fn save_run(
    arguments: &ChaosArguments,
    report: &Path,
    outcome: &Outcome,
) -> Vec<String> {
    let mut lines = vec![save("report", report, ottla_chaos::html(outcome))];
    if let Some(directory) = &outcome.directory {
        lines.push(format!("logs and data: {}", directory.display()));
    }
    if outcome.verdict != Verdict::Failed || outcome.faults.is_empty() {
        return lines;
    }
    if outcome.shrinking.is_some() {
        let path = scenario_path(report, &outcome.scenario);
        lines.push(save(
            "these faults, for --scenario",
            &path,
            Ok(outcome.scenario.clone()),
        ));
    } else if arguments.starts_application() {
        let words = std::env::args_os().map(|word| word.to_string_lossy().into_owned());
        lines.push("to find the fewest faults that fail (this repeats the application's side effects; see --reset):".to_owned());
        lines.push(format!("  {}", shrink_command(words, outcome.seed)));
    }
    lines
}

/// Returns a path beside the report that no other scenario has, because a test may depend on that one.
fn scenario_path(report: &Path, scenario: &str) -> PathBuf {
    // The report may go to a device.
    let base = if report.is_file() {
        report
    } else {
        Path::new("ottla-chaos")
    };
    let mut path = base.with_extension("scenario");
    for number in 2.. {
        if !path.exists() || fs::read_to_string(&path).is_ok_and(|text| text == scenario) {
            break;
        }
        path = base.with_extension(format!("scenario.{number}"));
    }
    path
}

/// Returns a line that says where the file is, or why it is not there.
pub(super) fn save(what: &str, path: &Path, content: Result<String, ChaosError>) -> String {
    match content
        .map_err(io::Error::other)
        .and_then(|text| fs::write(path, text))
    {
        Ok(()) => format!("{what}: {}", path.display()),
        Err(error) => format!("cannot write {}: {error}", path.display()),
    }
}

/// Returns the command line `words` with `--shrink`, for the one seed that has failed.
fn shrink_command(mut words: impl Iterator<Item = String>, seed: Option<u64>) -> String {
    let mut options = Vec::new();
    let mut application = Vec::new();
    while let Some(word) = words.next() {
        match word.as_str() {
            "--" => application.extend([word].into_iter().chain(words.by_ref())),
            "--seed" | "--seeds" => _ = words.next(),
            _ if word.starts_with("--seed=") || word.starts_with("--seeds=") => {}
            _ => options.push(word),
        }
    }
    if let Some(seed) = seed {
        options.extend(["--seed".to_owned(), seed.to_string()]);
    }
    options.push("--shrink".to_owned());
    shlex::try_join(options.iter().chain(&application).map(String::as_str))
        .expect("no argument has a NUL byte")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_for_shrinking_keeps_everything_but_the_other_seeds() {
        let words =
            shlex::split("ottla chaos --seeds 9 --seed=2 --check 'a b' -- app --seed 1").unwrap();
        assert_eq!(
            shrink_command(words.into_iter(), Some(4)),
            "ottla chaos --check 'a b' --seed 4 --shrink -- app --seed 1"
        );
    }
}
