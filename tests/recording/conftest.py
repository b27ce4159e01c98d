from tests.wdrip.nodes.conftest import bundle, programs

__all__ = ["bundle", "programs"]
