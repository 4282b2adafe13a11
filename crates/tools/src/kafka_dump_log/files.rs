//! Prints each file in turn, followed by all problems found in them.

use std::{env, io::Write, path::Path};

use anyhow::{Context, Result, anyhow};

use super::{
    Settings,
    index::{self, IndexPaths},
    log,
    problems::Problems,
    producers,
};
use crate::java;

/// File name of the first metadata snapshot of a formatted log directory.
const BOOTSTRAP: &str = "bootstrap.checkpoint";
/// Digits of the offset in the name of a metadata snapshot.
const OFFSET_DIGITS: usize = 20;
/// Digits of the epoch in that name.
const EPOCH_DIGITS: usize = 10;

/// Prints all files.
///
/// # Errors
/// Returns the first error at which Kafka's tool would also abort. Problems found before that are not
/// printed.
pub(super) fn dump(
    files: &[&str],
    settings: &Settings,
    out: &mut dyn Write,
    err: &mut dyn Write,
) -> Result<()> {
    let mut problems = Problems::default();
    for file in files {
        let path = normalize(file);
        writeln!(out, "Dumping {path}")?;
        let name = path.rsplit('/').next().unwrap_or(&path);
        let Some((_, extension)) = name.rsplit_once('.') else {
            writeln!(err, "Ignoring unknown file {path}")?;
            continue;
        };
        let absolute = absolute(&path)?;
        match extension {
            "log" => {
                writeln!(out, "Log starting offset: {}", base_offset(name)?)?;
                log::dump(&path, &absolute, settings, &mut problems, out)?;
            }
            "checkpoint" => {
                writeln!(out, "{}", snapshot_title(name)?)?;
                log::dump(&path, &absolute, settings, &mut problems, out)?;
            }
            "index" | "timeindex" => {
                let paths = IndexPaths { path: &path, absolute: &absolute, base: base_offset(name)? };
                let dump = if extension == "index" { index::dump_offsets } else { index::dump_times };
                dump(&paths, settings, &mut problems, out)?;
            }
            "snapshot" => producers::dump_snapshot(&path, out, err)?,
            "txnindex" => producers::dump_aborted(&path, out)?,
            _ => writeln!(err, "Ignoring unknown file {path}")?,
        }
    }
    problems.print(err)?;
    Ok(())
}

/// Normalizes a path as Java does, by removing repeated and trailing slashes.
fn normalize(path: &str) -> String {
    let root = if path.starts_with('/') { "/" } else { "" };
    root.to_owned() + &java::join(path.split('/').filter(|part| !part.is_empty()), "/")
}

/// Returns the path with the current directory in front, if it is relative.
fn absolute(path: &str) -> Result<String> {
    if Path::new(path).is_absolute() {
        return Ok(path.to_owned());
    }
    let directory = env::current_dir().context("cannot find the current directory")?;
    Ok(directory.join(path).to_string_lossy().into_owned())
}

/// Returns the offset in the name of a segment or index.
fn base_offset(name: &str) -> Result<i64> {
    let digits = name.split('.').next().unwrap_or(name);
    digits
        .parse()
        .map_err(|_| anyhow!("{name}: the name of a segment or index must begin with its base offset."))
}

/// Returns the line before the records of a metadata snapshot.
fn snapshot_title(name: &str) -> Result<String> {
    if name == BOOTSTRAP {
        return Ok("KRaft bootstrap snapshot".to_owned());
    }
    let number = |from: usize, len: usize| name.get(from..from + len)?.parse::<i64>().ok();
    let (offset, epoch) = number(0, OFFSET_DIGITS)
        .zip(number(OFFSET_DIGITS + 1, EPOCH_DIGITS))
        .ok_or_else(|| anyhow!("{name}: a metadata snapshot's name must have its end offset and epoch."))?;
    Ok(format!("Snapshot end offset: {offset}, epoch: {epoch}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_offset_and_epoch_from_names() {
        assert_eq!(base_offset("00000000000000000017.log").expect("an offset"), 17);
        assert!(base_offset("leader-epoch.index").is_err());
        let title = snapshot_title("00000000000000000123-0000000004.checkpoint").expect("a snapshot");
        assert_eq!(title, "Snapshot end offset: 123, epoch: 4");
        assert!(snapshot_title("é0000000000000000123-0000000004.checkpoint").is_err());
        assert!(snapshot_title("5.checkpoint").is_err());
    }

    #[test]
    fn writes_paths_as_java_does() {
        assert_eq!(normalize("a//b/"), "a/b");
        assert_eq!(normalize("//"), "/");
        assert_eq!(normalize("./x.log"), "./x.log");
    }
}
