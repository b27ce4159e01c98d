"""Shows the local data that a command would destroy."""

from collections.abc import Sequence


def describe_loss(losses: Sequence[str]) -> str:
    """Return a paragraph that names the local data. losses: one line for each machine."""
    heading = "This local data is lost for good, because no backup has it:"
    return "\n".join([heading, *(f"- {loss}" for loss in losses)])
