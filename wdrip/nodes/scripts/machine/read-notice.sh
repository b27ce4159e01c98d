#!/bin/bash
# Prints how many seconds this spot instance still runs. Only its own metadata has that time, and only after the notice.
metadata() {
    curl --silent --fail --noproxy '*' --max-time 2 "${@:2}" "http://100.100.100.200/latest/$1"
}

token=$(metadata api/token --request PUT --header 'X-aliyun-ecs-metadata-token-ttl-seconds: 10')
# The token also gives access to the machine's role, so it must not be a process argument.
end=$(metadata meta-data/instance/spot/termination-time --config - <<<"header = \"X-aliyun-ecs-metadata-token: $token\"")
end=$(date -u -d "${end:?}" +%s)
echo "wdrip-seconds-left $((end - $(date +%s)))"
