# Settings of a Temporal server that has mutual TLS, as in docker-compose.yml. A server without TLS does not start
# with them; it uses dynamic-config.yaml.
limit.maxIDLength:
  - value: 255
# The ports on which Temporal's services find each other have no TLS otherwise.
system.enableRingpopTLS:
  - value: true
