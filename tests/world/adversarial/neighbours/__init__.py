"""The adversarial world with other users in it: their webhooks, finalizers, taints and GitOps tools.

What they do happens in the API server, so more of the product runs here than in the other histories: the
observation, the autoscaler, the status and every step that uses the API, down to the HTTP requests.
"""
