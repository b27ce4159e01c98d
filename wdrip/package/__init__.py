"""The software package: everything that a machine needs to become a node, in one archive."""

NEWEST_VERSION = "1.37.3"
"""The default Kubernetes version of a package, and the newest that the tests run on real machines."""

OLDEST_VERSION = "1.20.2"
"""The oldest supported Kubernetes version. The tests run it, too."""
