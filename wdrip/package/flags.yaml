# The flags that each component's --help lists, by the first and last supported minor version that has them.
# Source: the binaries of 1.20.2, 1.34.3 and 1.37.3. For flags in which the last two differ, the source code
# of 1.35.0 and 1.36.0. tests/wdrip/package/test_package_products.py compares this file with real binaries.
kube-apiserver:
  1.20 to 1.20:
    add-dir-header alsologtostderr apiserver-count cloud-config cloud-provider
    cloud-provider-gce-l7lb-src-cidrs default-watch-cache-size experimental-logging-sanitization
    identity-lease-duration-seconds identity-lease-renew-interval-seconds log-backtrace-at log-dir log-file
    log-file-max-size logtostderr master-service-namespace one-output skip-headers skip-log-headers
    stderrthreshold
  1.20 to 1.37:
    admission-control admission-control-config-file advertise-address allow-privileged anonymous-auth
    api-audiences audit-log-batch-buffer-size audit-log-batch-max-size audit-log-batch-max-wait
    audit-log-batch-throttle-burst audit-log-batch-throttle-enable audit-log-batch-throttle-qps
    audit-log-compress audit-log-format audit-log-maxage audit-log-maxbackup audit-log-maxsize audit-log-mode
    audit-log-path audit-log-truncate-enabled audit-log-truncate-max-batch-size
    audit-log-truncate-max-event-size audit-log-version audit-policy-file audit-webhook-batch-buffer-size
    audit-webhook-batch-max-size audit-webhook-batch-max-wait audit-webhook-batch-throttle-burst
    audit-webhook-batch-throttle-enable audit-webhook-batch-throttle-qps audit-webhook-config-file
    audit-webhook-initial-backoff audit-webhook-mode audit-webhook-truncate-enabled
    audit-webhook-truncate-max-batch-size audit-webhook-truncate-max-event-size audit-webhook-version
    authentication-token-webhook-cache-ttl authentication-token-webhook-config-file
    authentication-token-webhook-version authorization-mode authorization-policy-file
    authorization-webhook-cache-authorized-ttl authorization-webhook-cache-unauthorized-ttl
    authorization-webhook-config-file authorization-webhook-version bind-address cert-dir client-ca-file
    contention-profiling cors-allowed-origins default-not-ready-toleration-seconds
    default-unreachable-toleration-seconds delete-collection-workers disable-admission-plugins
    egress-selector-config-file enable-admission-plugins enable-aggregator-routing enable-bootstrap-token-auth
    enable-garbage-collector enable-priority-and-fairness encryption-provider-config endpoint-reconciler-type
    etcd-cafile etcd-certfile etcd-compaction-interval etcd-count-metric-poll-period
    etcd-db-metric-poll-interval etcd-healthcheck-timeout etcd-keyfile etcd-prefix etcd-servers
    etcd-servers-overrides event-ttl external-hostname feature-gates goaway-chance help
    http2-max-streams-per-connection kubelet-certificate-authority kubelet-client-certificate
    kubelet-client-key kubelet-preferred-address-types kubelet-timeout kubernetes-service-node-port
    livez-grace-period log-flush-frequency logging-format max-connection-bytes-per-sec
    max-mutating-requests-inflight max-requests-inflight min-request-timeout oidc-ca-file oidc-client-id
    oidc-groups-claim oidc-groups-prefix oidc-issuer-url oidc-required-claim oidc-signing-algs
    oidc-username-claim oidc-username-prefix permit-port-sharing profiling proxy-client-cert-file
    proxy-client-key-file request-timeout requestheader-allowed-names requestheader-client-ca-file
    requestheader-extra-headers-prefix requestheader-group-headers requestheader-username-headers
    runtime-config secure-port service-account-extend-token-expiration service-account-issuer
    service-account-jwks-uri service-account-key-file service-account-lookup
    service-account-max-token-expiration service-account-signing-key-file service-cluster-ip-range
    service-node-port-range show-hidden-metrics-for-version shutdown-delay-duration storage-backend
    storage-media-type tls-cert-file tls-cipher-suites tls-min-version tls-private-key-file tls-sni-cert-key
    token-auth-file v version vmodule watch-cache watch-cache-sizes
  1.34 to 1.37:
    aggregator-reject-forwarding-redirect allow-metric-labels allow-metric-labels-manifest
    authentication-config authorization-config coordinated-leadership-lease-duration
    coordinated-leadership-renew-deadline coordinated-leadership-retry-period debug-socket-path
    disable-http2-serving disabled-metrics emulated-version emulation-forward-compatible enable-logs-handler
    encryption-provider-config-automatic-reload etcd-readycheck-timeout lease-reuse-duration-seconds
    log-json-info-buffer-size log-json-split-stream log-text-info-buffer-size log-text-split-stream
    peer-advertise-ip peer-advertise-port peer-ca-file permit-address-sharing requestheader-uid-headers
    runtime-config-emulation-forward-compatible service-account-signing-endpoint shutdown-send-retry-after
    shutdown-watch-termination-grace-period storage-initialization-timeout
    strict-transport-security-directives tracing-config-file
  1.35 to 1.37:
    min-compatibility-version
  1.36 to 1.37:
    tls-curve-preferences
kube-controller-manager:
  1.20 to 1.20:
    add-dir-header address alsologtostderr concurrent deployment-controller-sync-period enable-taint-manager
    experimental-logging-sanitization log-backtrace-at log-dir log-file log-file-max-size logtostderr
    one-output pod-eviction-timeout port skip-headers skip-log-headers stderrthreshold
    volume-host-allow-local-loopback volume-host-cidr-denylist
  1.20 to 1.36:
    concurrent-service-syncs
  1.20 to 1.37:
    allocate-node-cidrs attach-detach-reconcile-sync-period authentication-kubeconfig
    authentication-skip-lookup authentication-token-webhook-cache-ttl authentication-tolerate-lookup-failure
    authorization-always-allow-paths authorization-kubeconfig authorization-webhook-cache-authorized-ttl
    authorization-webhook-cache-unauthorized-ttl bind-address cert-dir cidr-allocator-type client-ca-file
    cloud-config cloud-provider cluster-cidr cluster-name cluster-signing-cert-file cluster-signing-duration
    cluster-signing-key-file cluster-signing-kube-apiserver-client-cert-file
    cluster-signing-kube-apiserver-client-key-file cluster-signing-kubelet-client-cert-file
    cluster-signing-kubelet-client-key-file cluster-signing-kubelet-serving-cert-file
    cluster-signing-kubelet-serving-key-file cluster-signing-legacy-unknown-cert-file
    cluster-signing-legacy-unknown-key-file concurrent-deployment-syncs concurrent-endpoint-syncs
    concurrent-gc-syncs concurrent-namespace-syncs concurrent-replicaset-syncs concurrent-resource-quota-syncs
    concurrent-service-endpoint-syncs concurrent-serviceaccount-token-syncs concurrent-statefulset-syncs
    concurrent-ttl-after-finished-syncs configure-cloud-routes contention-profiling controller-start-interval
    controllers disable-attach-detach-reconcile-sync enable-dynamic-provisioning enable-garbage-collector
    enable-hostpath-provisioner endpoint-updates-batch-period endpointslice-updates-batch-period
    external-cloud-volume-plugin feature-gates flex-volume-plugin-dir help
    horizontal-pod-autoscaler-cpu-initialization-period horizontal-pod-autoscaler-downscale-stabilization
    horizontal-pod-autoscaler-initial-readiness-delay horizontal-pod-autoscaler-sync-period
    horizontal-pod-autoscaler-tolerance http2-max-streams-per-connection kube-api-burst kube-api-content-type
    kube-api-qps kubeconfig large-cluster-size-threshold leader-elect leader-elect-lease-duration
    leader-elect-renew-deadline leader-elect-resource-lock leader-elect-resource-name
    leader-elect-resource-namespace leader-elect-retry-period log-flush-frequency logging-format master
    max-endpoints-per-slice min-resync-period mirroring-concurrent-service-endpoint-syncs
    mirroring-endpointslice-updates-batch-period mirroring-max-endpoints-per-subset namespace-sync-period
    node-cidr-mask-size node-cidr-mask-size-ipv4 node-cidr-mask-size-ipv6 node-eviction-rate
    node-monitor-grace-period node-monitor-period node-startup-grace-period permit-port-sharing profiling
    pv-recycler-increment-timeout-nfs pv-recycler-minimum-timeout-hostpath pv-recycler-minimum-timeout-nfs
    pv-recycler-pod-template-filepath-hostpath pv-recycler-pod-template-filepath-nfs
    pv-recycler-timeout-increment-hostpath pvclaimbinder-sync-period requestheader-allowed-names
    requestheader-client-ca-file requestheader-extra-headers-prefix requestheader-group-headers
    requestheader-username-headers resource-quota-sync-period root-ca-file route-reconciliation-period
    secondary-node-eviction-rate secure-port service-account-private-key-file service-cluster-ip-range
    show-hidden-metrics-for-version terminated-pod-gc-threshold tls-cert-file tls-cipher-suites
    tls-min-version tls-private-key-file tls-sni-cert-key unhealthy-zone-threshold
    use-service-account-credentials v version vmodule
  1.34 to 1.37:
    allow-metric-labels allow-metric-labels-manifest concurrent-cron-job-syncs concurrent-daemonset-syncs
    concurrent-ephemeralvolume-syncs concurrent-horizontal-pod-autoscaler-syncs concurrent-job-syncs
    concurrent-rc-syncs concurrent-validating-admission-policy-status-syncs disable-force-detach-on-timeout
    disable-http2-serving disabled-metrics emulated-version enable-leader-migration leader-migration-config
    legacy-service-account-token-clean-up-period log-json-info-buffer-size log-json-split-stream
    log-text-info-buffer-size log-text-split-stream permit-address-sharing requestheader-uid-headers
  1.35 to 1.37:
    concurrent-device-taint-eviction-syncs controller-shutdown-timeout min-compatibility-version
  1.36 to 1.37:
    concurrent-resourceclaim-syncs tls-curve-preferences
  1.37 to 1.37:
    concurrent-disruption-syncs
kube-scheduler:
  1.20 to 1.20:
    add-dir-header address algorithm-provider alsologtostderr experimental-logging-sanitization
    hard-pod-affinity-symmetric-weight lock-object-name lock-object-namespace log-backtrace-at log-dir
    log-file log-file-max-size logtostderr one-output policy-config-file policy-configmap
    policy-configmap-namespace port scheduler-name skip-headers skip-log-headers stderrthreshold
    use-legacy-policy-config
  1.20 to 1.37:
    authentication-kubeconfig authentication-skip-lookup authentication-token-webhook-cache-ttl
    authentication-tolerate-lookup-failure authorization-always-allow-paths authorization-kubeconfig
    authorization-webhook-cache-authorized-ttl authorization-webhook-cache-unauthorized-ttl bind-address
    cert-dir client-ca-file config contention-profiling feature-gates help http2-max-streams-per-connection
    kube-api-burst kube-api-content-type kube-api-qps kubeconfig leader-elect leader-elect-lease-duration
    leader-elect-renew-deadline leader-elect-resource-lock leader-elect-resource-name
    leader-elect-resource-namespace leader-elect-retry-period log-flush-frequency logging-format master
    permit-port-sharing profiling requestheader-allowed-names requestheader-client-ca-file
    requestheader-extra-headers-prefix requestheader-group-headers requestheader-username-headers secure-port
    show-hidden-metrics-for-version tls-cert-file tls-cipher-suites tls-min-version tls-private-key-file
    tls-sni-cert-key v version vmodule write-config-to
  1.34 to 1.37:
    allow-metric-labels allow-metric-labels-manifest disable-http2-serving disabled-metrics emulated-version
    log-json-info-buffer-size log-json-split-stream log-text-info-buffer-size log-text-split-stream
    permit-address-sharing pod-max-in-unschedulable-pods-duration requestheader-uid-headers
  1.35 to 1.37:
    min-compatibility-version
  1.36 to 1.37:
    tls-curve-preferences
