"""Data: what users ask for, what is observed and stored, and what wdrip reports."""

from wdrip.models._old_paths import install_finder as _install_finder

# The import paths of 0.3.0 stay valid: see docs/reference/compatibility.md.
_install_finder()
__path__.append(f"{__path__[0]}/_moved")
