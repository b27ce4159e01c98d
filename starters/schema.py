"""`wdrip schema`: the JSON Schema of the files that wdrip reads, and of its workflows' messages."""

import json
import sys

import click

from starters.runtime.run import make_main


@click.command(name="schema")
@click.argument("file", type=click.Choice(["cluster", "config", "api"]), default="cluster")
def command(file: str) -> None:
    """Print the JSON Schema of a cluster's config.yaml (`cluster`), of ~/.wdrip/config (`config`), or of
    every request and result of the workflows (`api`)."""
    if file == "api":
        from starters.client.api_schema import build_api_schema

        print(json.dumps(build_api_schema(), indent=2))
        return

    from pydantic import BaseModel

    from wdrip.models.config.cluster import ClusterConfig
    from wdrip.models.config.config_file import ConfigFile

    model: type[BaseModel] = ClusterConfig if file == "cluster" else ConfigFile
    print(json.dumps(model.model_json_schema(by_alias=True), indent=2))


main = make_main(command)

if __name__ == "__main__":
    sys.exit(main())
