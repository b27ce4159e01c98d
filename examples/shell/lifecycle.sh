#!/usr/bin/env bash
# Creates a cluster, waits for it, backs it up and deletes it. Needs the commands `temporal` and `jq`.
#
# Usage: lifecycle.sh PROVIDER CONFIG.json
#
# TEMPORAL_ADDRESS, TEMPORAL_NAMESPACE and Temporal's other environment variables select the server.
# For the compose deployment, set TEMPORAL_CONFIG_FILE to ~/.wdrip/temporal/client.toml.
set -euo pipefail

provider=${1:?usage: lifecycle.sh PROVIDER CONFIG.json}
config=${2:?usage: lifecycle.sh PROVIDER CONFIG.json}
name=$(jq -r .clusterid "$config")
by="the shell example"

fail() {
  echo "error: $1" >&2
  exit 1
}

# Runs `temporal workflow ...`. After a failure, its output has wdrip's message.
workflow() {
  local output
  output=$(temporal workflow "$@" --output json --command-timeout 1h) || fail "temporal workflow $1 failed $output"
  echo "$output"
}

# Returns once the worker has checked the configuration against the cloud.
request=$(jq -c --arg provider "$provider" --arg by "$by" '{provider: $provider, config: ., requested_by: $by}' "$config")
workflow execute-update-with-start --task-queue wdrip --type Cluster --workflow-id "$name" \
  --id-conflict-policy UseExisting --input "{\"cluster\": \"$name\"}" \
  --update-name create --update-input "$request" |
  jq -r '"note: " + .updateResult.notes[]'

phase=Creating
while [ "$phase" = Creating ]; do
  [ "$SECONDS" -lt 3600 ] || fail "$name is not running after an hour"
  sleep 2
  # The create goes on while a worker or Temporal restarts.
  progress=$(temporal workflow query --workflow-id "$name" --type progress --output json | jq '.queryResult[0]') || continue
  phase=$(jq -r .phase <<<"$progress")
done
[ "$phase" = Running ] || fail "the cluster is $phase: $(jq -r .failure <<<"$progress")"
uid=$(jq -r .uid <<<"$progress")
ref=$(jq -c '{provider, uid}' <<<"$progress")
echo "created $name with uid $uid"

# Takes a backup, or waits for the one that is running.
backup=$(workflow execute --task-queue wdrip --type Backup --workflow-id "$name/backup" \
  --id-conflict-policy UseExisting --memo "wdrip-cluster-uid=\"$uid\"" \
  --input "$(jq -c --arg name "$name" --arg by "$by" '. + {cluster: $name, reason: "for \($by)"}' <<<"$ref")")
echo "backed up to $(jq -r .result.path <<<"$backup")"

# The workflow ends when the cluster is gone. Its backups are retained.
# The update fails if the cluster may have local data, unless it has `delete_local_volumes: true`.
workflow update execute --workflow-id "$name" --name delete \
  --input "$(jq -c --arg by "$by" '. + {requested_by: $by}' <<<"$ref")" >/dev/null
workflow result --workflow-id "$name" >/dev/null
echo "deleted $name"
