"""Configures the receivers of notifications."""

from tests.receivers import Hook, receiver
from tests.world.stage import Stage
from wdrip.clients.notifications.send import NotificationSettings
from wdrip.models.config.notifications import Notifications


def notify(stage: Stage, hook: Hook, **fields) -> None:
    section = Notifications(receivers=[receiver(hook.url, **fields)])
    stage.world.notifications = NotificationSettings(section, "http://ui.test")
