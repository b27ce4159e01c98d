"""Histories in which ECS reclaims spot instances, and users convert machines to subscriptions."""
