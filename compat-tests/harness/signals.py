"""A plugin of pytest that lets the tests' processes receive SIGINT, however the run was started."""

import signal

import pytest


@pytest.fixture(scope="session", autouse=True)
def interruptible_children():
    """A shell starts the background jobs of a script with SIGINT ignored, and their children inherit that. A handler is
    not inherited, so with one that does nothing the run still ignores the signal, but its children do not."""
    if signal.getsignal(signal.SIGINT) == signal.SIG_IGN:
        signal.signal(signal.SIGINT, lambda *_: None)
