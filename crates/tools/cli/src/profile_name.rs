//! The name of a profile, and the location of its client properties file.

use std::{env, fmt, fs, io, path::PathBuf, str::FromStr};

use crate::failure::{Failure, Outcome};

const SUFFIX: &str = ".properties";

/// The name of a profile. It is safe as a part of a file name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ProfileName(String);

impl ProfileName {
    /// Returns the names of the user's profiles, sorted.
    pub(crate) fn all() -> Outcome<Vec<ProfileName>> {
        let directory = directory()?;
        let entries = match fs::read_dir(&directory) {
            Ok(entries) => entries,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            Err(error) => return Err(Failure::from(error).context(directory.display())),
        };
        let mut names = Vec::new();
        for entry in entries {
            let file = entry?.file_name();
            let stem = file.to_str().and_then(|file| file.strip_suffix(SUFFIX));
            names.extend(stem.and_then(|stem| stem.parse::<ProfileName>().ok()));
        }
        names.sort_unstable();
        Ok(names)
    }

    pub(crate) fn path(&self) -> Outcome<PathBuf> {
        Ok(directory()?.join(format!("{self}{SUFFIX}")))
    }

    /// Like [`ProfileName::path`], but fails if the profile does not exist.
    pub(crate) fn existing_path(&self) -> Outcome<PathBuf> {
        let path = self.path()?;
        if let Ok(false) = path.try_exists() {
            return Err(Failure::not_found(format!("there is no profile {self}"))
                .hint("`ottla profile list` lists the profiles"));
        }
        Ok(path)
    }
}

fn directory() -> Outcome<PathBuf> {
    let configured = env::var_os("XDG_CONFIG_HOME").map(PathBuf::from);
    let base = configured
        .filter(|path| path.is_absolute())
        .or_else(|| Some(env::home_dir()?.join(".config")))
        .ok_or_else(|| Failure::failed("profiles need HOME or XDG_CONFIG_HOME to be set"))?;
    Ok(base.join("ottla/profiles"))
}

impl FromStr for ProfileName {
    type Err = String;

    fn from_str(text: &str) -> Result<ProfileName, String> {
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
        if text.is_empty() || !text.chars().all(is_allowed) {
            return Err(format!(
                "{text:?} is not a profile name: use letters, digits, '.', '_' and '-'"
            ));
        }
        Ok(ProfileName(text.to_owned()))
    }
}

impl fmt::Display for ProfileName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_profile_name_cannot_leave_its_directory() {
        assert!("eu-1.prod".parse::<ProfileName>().is_ok());
        for invalid in ["", "../x", "/etc/x", "a b"] {
            assert!(invalid.parse::<ProfileName>().is_err(), "{invalid}");
        }
    }
}
