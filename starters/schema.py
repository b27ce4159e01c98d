"""`wdrip schema`: the JSON Schema of the files that wdrip reads, for editors and checks."""

import json
import sys

import click

from starters.run import make_main


@click.command(name="schema")
@click.argument("file", type=click.Choice(["cluster", "config"]), default="cluster")
def command(file: str) -> None:
    """Print the JSON Schema of a cluster's config.yaml (`cluster`) or of ~/.wdrip/config (`config`)."""
    from pydantic import BaseModel

    from wdrip.models.config.cluster import ClusterConfig
    from wdrip.models.config.provider import ConfigFile

    model: type[BaseModel] = ClusterConfig if file == "cluster" else ConfigFile
    print(json.dumps(model.model_json_schema(by_alias=True), indent=2))


main = make_main(command)

if __name__ == "__main__":
    sys.exit(main())
