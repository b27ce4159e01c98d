"""Histories in which the machines run something that users do not want to lose: data, and Ready replicas.

They use the cluster and the API server of `neighbours`, so the product's own observation and steps run.
"""
