//! Writes the seed corpus of every fuzz target to a directory. Usage: `seeds DIRECTORY`.

use std::{env, fs, io, path::Path};

fn main() -> io::Result<()> {
    let directory = env::args()
        .nth(1)
        .ok_or_else(|| io::Error::other("seeds DIRECTORY"))?;
    for (target, _) in ottla_fuzz::TARGETS {
        let into = Path::new(&directory).join(target);
        fs::create_dir_all(&into)?;
        for (name, input) in ottla_fuzz::seeds::for_target(target) {
            fs::write(into.join(name), input)?;
        }
    }
    Ok(())
}
