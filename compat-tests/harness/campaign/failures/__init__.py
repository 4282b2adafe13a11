"""The families of failures. To add a failure, write its function in the file of its family, and list it there."""

from harness.campaign.failure import Failure
from harness.campaign.failures import bucket, corruption, disk, mirror, network, process

_MODULES = (process, network, disk, corruption, bucket, mirror)

#: The failures that each family draws from. A failure is repeated to make it more frequent, and may be borrowed from
#: another family.
FAMILIES: dict[str, list[Failure]] = {module.FAMILY: module.DECK for module in _MODULES}
#: All failures, including those that run only if they are named.
BY_NAME: dict[str, Failure] = {failure.name: failure for module in _MODULES for failure in module.FAILURES}
