"""The client certificate that `deploy/compose-env.sh` generates for docker-compose.yml's Temporal."""

import os
from collections.abc import Mapping
from datetime import UTC, datetime, timedelta
from pathlib import Path

from wdrip.models.base.files.paths import expand_home

RENEWAL = "run `deploy/compose-env.sh` and then `docker compose up --detach --wait`"
_PROFILE = "temporal/client.toml"
_NOTICE = timedelta(days=180)
"""Less than the year before the expiry in which the script renews the certificates."""


def find_compose_profile(config: Path, environment: Mapping[str, str]) -> Path | None:
    """Return the Temporal profile with that certificate, from beside the file `config` or from `~/.wdrip`."""
    folders = (config.parent, expand_home("~/.wdrip", environment))
    # Unlike `Path.exists`, this does not raise an error for a folder of another user.
    return next((folder / _PROFILE for folder in folders if os.access(folder / _PROFILE, os.F_OK)), None)


def compose_warnings(config: Path, environment: Mapping[str, str]) -> list[str]:
    """Return a warning if the certificates expire soon, or have expired."""
    if (profile := find_compose_profile(config, environment)) is None:
        return []
    import ssl

    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    try:
        # All of the certificates expire with their CA.
        context.load_verify_locations(profile.with_name("ca.crt"))
    except OSError:
        return []
    seconds = (ssl.cert_time_to_seconds(str(ca["notAfter"])) for ca in context.get_ca_certs())
    return [
        f"Temporal's certificates in {profile.parent} are valid only until {end:%Y-%m-%d}, and no cluster is "
        f"managed without them; {RENEWAL}"
        for end in (datetime.fromtimestamp(second, UTC) for second in seconds)
        if end - datetime.now(UTC) < _NOTICE
    ]
