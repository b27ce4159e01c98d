#!/bin/sh
# Runs nginx between the Web UI and Temporal. It holds the client certificate, and passes on only the calls that read.
# The Web UI has no login, and its own read-only mode judges a request by parts of its URL, which the caller chooses.
#
# Environment: TEMPORAL_ADDRESS host:port; LISTEN, the port for the Web UI; TLS_DIR, the folder of the certificates;
# READ_ONLY, which `false` turns off.
set -eu

: "${TEMPORAL_ADDRESS:?host:port of the Temporal server}"
: "${LISTEN:?port for the Web UI}"
: "${TLS_DIR:?folder of the certificates}"
methods='(Get|List|Describe|Count)[A-Za-z]+|QueryWorkflow'
[ "${READ_ONLY:-true}" != false ] || methods='[A-Za-z]+'
# nginx does not read resolv.conf. It must resolve the name again, because a new container has a new address.
resolver=$(awk '$1 == "nameserver" { print ($2 ~ /:/ ? "[" $2 "]" : $2); exit }' /etc/resolv.conf)

folder=${TMPDIR:-/tmp}/ui-gateway
mkdir -p "$folder"
cat >"$folder/nginx.conf" <<END
daemon off;
pid nginx.pid;
error_log stderr;
events {}
http {
  access_log off;
  client_body_temp_path body;
  proxy_temp_path proxy;
  fastcgi_temp_path fastcgi;
  uwsgi_temp_path uwsgi;
  scgi_temp_path scgi;
  resolver ${resolver:-127.0.0.1} valid=5s;
  server {
    listen $LISTEN http2;
    client_max_body_size 4m;
    location / {
      if (\$request_uri !~ "^/temporal[.]api[.](workflowservice[.]v1[.]Workflow|operatorservice[.]v1[.]Operator)Service/($methods)\$") {
        return 403;
      }
      set \$temporal $TEMPORAL_ADDRESS;
      grpc_pass grpcs://\$temporal;
      grpc_read_timeout 120s;
      grpc_ssl_certificate $TLS_DIR/client.crt;
      grpc_ssl_certificate_key $TLS_DIR/client.key;
      grpc_ssl_trusted_certificate $TLS_DIR/ca.crt;
      grpc_ssl_verify on;
      grpc_ssl_name temporal;
    }
  }
}
END
exec nginx -e stderr -p "$folder" -c nginx.conf
