//! Saves the report, the recording and the scenario file of a chaos run, and suggests the next command to run.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use ottla_chaos::{ChaosError, Outcome, Verdict};

use super::arguments::ChaosArguments;

/// The name of the recording in the directory that a failed run keeps.
pub(super) const KEPT_RECORDING: &str = "recording";

/// Writes the HTML report, the recording and, after `--shrink`, the reduced scenario file. Returns
/// lines that tell the user where the files are and what to run next. With several runs, each
/// file's name gets the run's `number`.
pub(super) fn save_run(
    arguments: &ChaosArguments,
    number: Option<u64>,
    outcome: &Outcome,
) -> Vec<String> {
    let numbered = |path: &Path, extension: &str| match number {
        Some(number) => path.with_extension(format!("{number}.{extension}")),
        None => path.to_owned(),
    };
    let report = &numbered(&arguments.report, "html");
    let mut lines = vec![save("report", report, ottla_chaos::html(outcome))];
    if let Some(directory) = &outcome.directory {
        lines.push(format!("logs and data: {}", directory.display()));
    }
    let asked = arguments
        .save
        .as_ref()
        .map(|path| numbered(path, "recording"));
    let kept = || Some(outcome.directory.as_ref()?.join(KEPT_RECORDING));
    if let Some(path) = asked.or_else(kept) {
        let saved = outcome.recording.save(&path);
        lines.push(describe("recording, for --judge", &path, saved));
    }
    if outcome.verdict != Verdict::Failed {
        return lines;
    }
    if outcome.shrinking.is_some() {
        let path = scenario_path(report, &outcome.scenario);
        lines.push(save(
            "this run's faults, for --scenario",
            &path,
            Ok(outcome.scenario.clone()),
        ));
    } else if arguments.starts_application() && !outcome.faults.is_empty() {
        let words = std::env::args_os().map(|word| word.to_string_lossy().into_owned());
        lines.push("to find the fewest faults that fail (this repeats the application's side effects; see --reset):".to_owned());
        lines.push(format!("  {}", shrink_command(words, outcome.seed)));
    }
    lines
}

/// Returns a path for `scenario` next to the report. Never picks a file that holds a different
/// scenario, because the user's tests may depend on that file.
fn scenario_path(report: &Path, scenario: &str) -> PathBuf {
    // If the report goes to a device such as /dev/null, use the working directory instead.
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

/// Writes `content` to `path`. Returns a line for the user with the path or the error.
pub(super) fn save(what: &str, path: &Path, content: Result<String, ChaosError>) -> String {
    let content = content.map_err(io::Error::other);
    describe(what, path, content.and_then(|text| fs::write(path, text)))
}

fn describe(what: &str, path: &Path, saved: io::Result<()>) -> String {
    match saved {
        Ok(()) => format!("{what}: {}", path.display()),
        Err(error) => format!("cannot write {}: {error}", path.display()),
    }
}

/// Returns the command line `words` with `--shrink` added, and with its seed options replaced by
/// the `seed` that failed. It lacks `--save`, which would overwrite the recording of that run.
fn shrink_command(mut words: impl Iterator<Item = String>, seed: Option<u64>) -> String {
    const DROPPED: [&str; 3] = ["--seed", "--seeds", "--save"];
    let mut options = Vec::new();
    let mut application = Vec::new();
    while let Some(word) = words.next() {
        match word.as_str() {
            "--" => application.extend([word].into_iter().chain(words.by_ref())),
            option if DROPPED.contains(&option) => _ = words.next(),
            _ if word
                .split_once('=')
                .is_some_and(|(option, _)| DROPPED.contains(&option)) => {}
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
    fn the_suggested_shrink_command_keeps_the_options_and_names_only_the_failed_seed() {
        let words =
            shlex::split("ottla chaos --seeds 9 --seed=2 --save run --check 'a b' -- app --seed 1")
                .unwrap();
        assert_eq!(
            shrink_command(words.into_iter(), Some(4)),
            "ottla chaos --check 'a b' --seed 4 --shrink -- app --seed 1"
        );
    }
}
