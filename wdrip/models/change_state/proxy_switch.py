"""What a cluster stores about the last change of `network.mode`."""

from wdrip.models.base.stored import Stored


class ProxySwitch(Stored):
    """The last switch of kube-proxy's mode. A recovery compares it with that of the backup."""

    change: str
    """The id of the last change that switched the mode, or completed a switch."""
    mode: str = ""
    """The last mode to which all Nodes were switched; empty if no switch has come that far."""
    settled: bool = False
    """True once the ConfigMap's mode runs on every Node, and the temporary objects are deleted."""
