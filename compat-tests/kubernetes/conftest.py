"""Fixtures for the tests on Kubernetes. Only kubernetes/run starts these tests."""

import os
import uuid

import pytest

from harness.kubernetes.clients import in_pod
from harness.kubernetes.release import Namespace, Release


@pytest.fixture(scope="session", autouse=True)
def own_kubernetes():
    """Keeps the tests away from any real cluster that kubectl may know."""
    if "/ottla-kubernetes." not in os.environ.get("KUBECONFIG", ""):
        pytest.exit("These tests need a Kubernetes of their own. Start them with compat-tests/kubernetes/run")


@pytest.fixture(scope="session")
def clients():
    """Clients in a namespace that has no release."""
    namespace = Namespace(f"clients-{uuid.uuid4().hex[:6]}", "privileged")
    yield in_pod(namespace)
    namespace.close()


@pytest.fixture
def release():
    """A namespace for a release, which `release.deploy()` installs. A failed test shows the logs of its pods."""
    made = Release(f"test-{uuid.uuid4().hex[:6]}")
    yield made
    try:
        print(made.report())
    finally:
        made.close()
