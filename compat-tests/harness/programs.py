"""Compiles the small C programs and libraries of the harness."""

import functools
import hashlib
import os
import subprocess
from pathlib import Path

from harness import settings


@functools.cache
def compiled(source: Path, *options: str) -> Path:
    """Returns the result of gcc for one file. Each version of the source is compiled once."""
    result = settings.CACHE / f"{source.stem}-{hashlib.sha256(source.read_bytes()).hexdigest()[:12]}"
    if not result.exists():
        draft = result.with_suffix(f".{os.getpid()}")
        subprocess.run(["gcc", "-O2", "-Wall", "-o", draft, source, *options], check=True)
        draft.rename(result)
    return result
