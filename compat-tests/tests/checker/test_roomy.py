"""Tests of the balancer get a file system with room, however full the machine's disk is."""

import shutil
from types import SimpleNamespace

import pytest

from harness.balancing import roomy


@pytest.mark.parametrize("free, stays", [(7, False), (50, True)])
def test_leaves_a_disk_when_it_is_too_full_for_the_balancer(tmp_path, monkeypatch, free, stays):
    monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(total=100, free=free))
    with roomy(tmp_path) as path:
        assert path.is_dir() and (path == tmp_path) == stays
    assert path.exists() == stays
