"""Converters from the API server's JSON to wdrip's models."""

# ruff: noqa: F403
from wdrip.clients.kubernetes.objects.addons import *
from wdrip.clients.kubernetes.objects.custom_resources import *
from wdrip.clients.kubernetes.objects.fields import *
from wdrip.clients.kubernetes.objects.nodes import *
from wdrip.clients.kubernetes.objects.pods import *
