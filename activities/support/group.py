"""The base of a class whose methods are activities."""

from activities.support.clients import Clients


class ActivityGroup:
    def __init__(self, clients: Clients) -> None:
        self._clients = clients
