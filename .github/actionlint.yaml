self-hosted-runner:
  labels: [wdrip-machines]
