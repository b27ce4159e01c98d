"""Decisions for creating a cluster: availability, versions, arguments, networks and add-ons."""
