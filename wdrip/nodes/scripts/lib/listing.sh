#!/bin/bash
# Reads the API server in the sandbox's network with curl, which can send many requests from one process. Needs
# isolation.sh, and KUBECONFIG for the credentials.
API=https://127.0.0.1:6443
PAGE=500

# Writes curl's settings. The API server would indent its answers for a client that calls itself curl.
prepare_client() {
    local part
    {
        printf '%s\n' silent insecure 'user-agent = "wdrip"' 'retry = 3' 'max-time = 120' 'noproxy = "*"'
        sed -n 's/^ *token: \(.*\)/header = "Authorization: Bearer \1"/p' "$KUBECONFIG"
        for part in certificate key; do
            sed -n "s/^ *client-$part-data: //p" "$KUBECONFIG" | base64 --decode >"$PRIVATE/$part"
        done
        [[ ! -s $PRIVATE/key ]] || printf '%s\n' "cert = $PRIVATE/certificate" "key = $PRIVATE/key"
    } >"$PRIVATE/client"
}

api() {
    $ENTER curl --config "$PRIVATE/client" "$@"
}

# get_all: for each line "FILE PATH" on standard input, stores the answer in FILE and prints its HTTP status.
get_all() {
    awk -v api="$API" '{ printf "url = \"%s%s\"\noutput = \"%s\"\n", api, $2, $1 }' >"$PRIVATE/requests"
    [[ ! -s $PRIVATE/requests ]] || api --config "$PRIVATE/requests" --write-out '%{http_code}\n' || true
}

# query RESOURCE JSONPATH
query() {
    $ENTER kubectl --cache-dir "$PRIVATE/cache" get "$1" --output "jsonpath={range .items[*]}$2{\"\\n\"}{end}"
}

# Prints "NAME GROUP/VERSION CONVERSION" for each established CRD. The version is the stored one if that is served.
list_crds() {
    local columns='{.status.conditions[?(@.type=="Established")].status} {.metadata.name} {.spec.group} '
    columns+='{.spec.conversion.strategy} {.spec.versions[?(@.storage==true)].name} {.spec.versions[?(@.served==true)].name}'
    query customresourcedefinitions.v1.apiextensions.k8s.io "$columns" |
        awk '$1 == "True" && NF > 5 {
            version = $6
            for (i = 6; i <= NF; i++) if ($i == $5) version = $5
            print $2, $3 "/" version, $4 }'
}

# read_discovery FOLDER: stores the discovery documents, and "NAME GROUP/VERSION PLURAL NAMESPACED" in `discovered` for
# each resource that can be listed. A group's preferred version comes first. Aggregated APIs and
# componentstatuses are not in etcd.
read_discovery() {
    local versions version group
    versions=$(api --fail "$API/apis" | grep -o '"groupVersion":"[^"]*' | cut -d'"' -f4 |
        awk 'FILENAME != "-" { skipped[$1]; next } !($1 in skipped) && !seen[$1]++' "$1/aggregated" -) || return
    rm -f "$1"/*.json
    for version in v1 $versions; do
        echo "$1/${version/\//_}.json $(prefix_of "$version")"
    done | get_all >"$1/statuses"
    [[ $(sort -u "$1/statuses") == 200 ]] || return
    for version in v1 $versions; do
        group=.${version%/*}
        [[ $version == */* ]] || group=''
        grep -oE '\{"name":"[^"/]+","singularName":"[^"]*","namespaced":[a-z]+,[^]]*"list"' "$1/${version/\//_}.json" |
            awk -F'"' -v group="$group" -v version="$version" '{ print $4 group, version, $4, ($11 ~ /true/) }' || true
    done | grep -v '^componentstatuses ' >"$1/discovered"
}

# shellcheck disable=SC2329 # wait_until calls it
serves_all_crds() {
    read_discovery "$1" &&
        awk 'FILENAME != "-" { served[$1 " " $2]; next } !(($1 " " $2) in served) { exit 1 }' "$1/discovered" - <"$1/crds"
}

# discover FOLDER: writes `resources`, with the columns of `discovered` and one line per resource. Conversion webhooks
# are unreachable here, so a CRD with one is read in its stored version. A CRD that is not served is still listed, so
# that it is reported as unreadable.
discover() {
    mkdir -p "$1"
    query apiservices.v1.apiregistration.k8s.io '{.spec.group}/{.spec.version} {.spec.service.name}' |
        awk 'NF == 2 { print $1 }' >"$1/aggregated"
    list_crds >"$1/crds"
    wait_until 30 "the API server to serve every CRD" serves_all_crds "$1" || read_discovery "$1" ||
        fail "$NOT_IN_TIME" "the API server does not list its resources"
    awk 'FILENAME != "-" { crd[$1] = $2; if ($3 == "Webhook") stored[$1] = $2; next }
        (!($1 in stored) || stored[$1] == $2) && !seen[$1]++
        END { for (name in crd) if (!seen[name]) print name, crd[name], substr(name, 1, index(name, ".") - 1), 1 }' \
        "$1/crds" - <"$1/discovered" >"$1/resources.new"
    mv "$1/resources.new" "$1/resources"
}

# prefix_of GROUP/VERSION
prefix_of() {
    if [[ $1 == */* ]]; then echo "/apis/$1"; else echo "/api/$1"; fi
}

# next_token FILE: the token for the list's next page, if there is one. A list's metadata comes before the items, but
# after them for custom resources.
next_token() {
    local token='"metadata":\{[^{}]*"continue":"([^"]+)"'
    head -c 8192 "$1" | sed -nE "1s/^\{\"kind\":\"[^\"]*\",\"apiVersion\":\"[^\"]*\",$token.*/\1/p"
    tail -c 8192 "$1" | sed -nE "\$s/.*\],\"kind\":\"[^\"]*\",${token}[^{}]*\}\}\$/\1/p"
}

# list_all FOLDER: for each line "NAME PATH" of FOLDER/lists, stores the pages as NAME@NUMBER, or else the status and
# the answer that ended the list as NAME@failed.
list_all() {
    local name path status page token
    awk -v folder="$1" -v page="$PAGE" '{ print folder "/" $1 "@1", $2 "?limit=" page }' "$1/lists" | get_all |
        paste -d' ' "$1/lists" - >"$1/statuses"
    (cd "$1" && grep -l '"continue":"[^"]' -- *@1 2>/dev/null || true) >"$1/longer"
    while read -r name path status; do
        page=1
        if [[ $status == 200 ]] && grep -qxF "$name@1" "$1/longer"; then
            while [[ $status == 200 ]] && token=$(next_token "$1/$name@$page") && [[ -n $token ]]; do
                page=$((page + 1))
                status=$(get_all <<<"$1/$name@$page $path?limit=$PAGE&continue=$token")
            done
        fi
        [[ $status != 200 ]] || continue
        [[ $status == [45]* ]] || fail "$MACHINE_FAILED" "the API server stopped answering during the list of $name"
        echo "$status $(head -c 2000 "$1/$name@$page" | tr '\n' ' ')" >"$1/$name@failed"
    done <"$1/statuses"
}
