"""A configuration with Temporal's settings."""

from pathlib import Path

import yaml

from wdrip.models.config.provider import WdripConfig

_PROVIDER = {"name": "alibaba", "value": {"bucketName": "wdrip-index", "region": "cn-hangzhou"}}


def config(folder: Path, section: dict[str, object] | None = None, **environment: str) -> WdripConfig:
    document = {
        "contexts": [{"name": "c", "context": {"provider-key": "p"}}],
        "providers": [{"name": "p", "provider": _PROVIDER}],
        **({"temporal": section} if section is not None else {}),
    }
    path = folder / "config"
    path.write_text(yaml.safe_dump(document), encoding="utf-8")
    return WdripConfig.load({"WDRIP_CONFIG": str(path), **environment})
