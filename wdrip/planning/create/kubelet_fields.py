"""The fields of KubeletConfiguration (kubelet.config.k8s.io/v1beta1) by version of Kubernetes.

A kubelet ignores a field that it does not know, so the names are checked here. Source: the type in
config/v1beta1/types.go of the module k8s.io/kubelet, in 0.20.2, 0.34.2, 0.35.4, 0.36.3 and 0.37.3: of every
minor version that a package can have. No field was removed.
"""

from collections.abc import Mapping
from types import MappingProxyType

BOOLEAN, INTEGER, NUMBER, STRING, LIST, MAPPING, STRING_MAP, BOOLEAN_MAP = (
    "true or false",
    "a whole number",
    "a number",
    "text",
    "a list",
    "a mapping",
    "a mapping of names to text",
    "a mapping of names to true or false",
)
"""The field types, as error messages describe them."""

_SINCE: Mapping[int, Mapping[str, str]] = MappingProxyType(
    {
        20: {
            BOOLEAN: """
                cgroupsPerQOS cpuCFSQuota enableContentionProfiling enableControllerAttachDetach
                enableDebuggingHandlers enableServer enableSystemLogHandler failSwapOn kernelMemcgNotification
                makeIPTablesUtilChains protectKernelDefaults rotateCertificates runOnce serializeImagePulls
                serverTLSBootstrap""",
            INTEGER: """
                containerLogMaxFiles eventBurst eventRecordQPS evictionMaxPodGracePeriod healthzPort
                imageGCHighThresholdPercent imageGCLowThresholdPercent iptablesDropBit iptablesMasqueradeBit
                kubeAPIBurst kubeAPIQPS maxOpenFiles maxPods nodeLeaseDurationSeconds nodeStatusMaxImages
                oomScoreAdj podPidsLimit podsPerCore port readOnlyPort registryBurst registryPullQPS""",
            STRING: """
                address cgroupDriver cgroupRoot clusterDomain configMapAndSecretChangeDetectionStrategy
                containerLogMaxSize contentType cpuCFSQuotaPeriod cpuManagerPolicy cpuManagerReconcilePeriod
                evictionPressureTransitionPeriod fileCheckFrequency hairpinMode healthzBindAddress
                httpCheckFrequency imageMinimumGCAge kubeReservedCgroup kubeletCgroups
                nodeStatusReportFrequency nodeStatusUpdateFrequency podCIDR providerID reservedSystemCPUs
                resolvConf runtimeRequestTimeout showHiddenMetricsForVersion shutdownGracePeriod
                shutdownGracePeriodCriticalPods staticPodPath staticPodURL streamingConnectionIdleTimeout
                syncFrequency systemCgroups systemReservedCgroup tlsCertFile tlsMinVersion tlsPrivateKeyFile
                topologyManagerPolicy topologyManagerScope volumePluginDir volumeStatsAggPeriod""",
            LIST: "allowedUnsafeSysctls clusterDNS enforceNodeAllocatable tlsCipherSuites",
            MAPPING: "authentication authorization logging staticPodURLHeader",
            STRING_MAP: """
                evictionHard evictionMinimumReclaim evictionSoft evictionSoftGracePeriod kubeReserved
                qosReserved systemReserved""",
            BOOLEAN_MAP: "featureGates",
        },
        34: {
            BOOLEAN: """
                enableDebugFlagsHandler enableProfilingHandler enableSystemLogQuery failCgroupV1
                localStorageCapacityIsolation mergeDefaultEvictionSettings registerNode seccompDefault
                singleProcessOOMKill""",
            INTEGER: "containerLogMaxWorkers maxParallelImagePulls",
            NUMBER: "memoryThrottlingFactor",
            STRING: """
                containerLogMonitorInterval containerRuntimeEndpoint imageMaximumGCAge
                imagePullCredentialsVerificationPolicy imageServiceEndpoint memoryManagerPolicy podLogsDir""",
            LIST: """
                preloadedImagesVerificationAllowlist registerWithTaints reservedMemory
                shutdownGracePeriodByPodPriority""",
            MAPPING: "crashLoopBackOff memorySwap tracing userNamespaces",
            STRING_MAP: "cpuManagerPolicyOptions topologyManagerPolicyOptions",
        },
        36: {STRING: "memoryReservationPolicy", LIST: "tlsCurvePreferences"},
        37: {STRING_MAP: "defaultPodSysctls"},
    }
)
"""Field names by type, under the first of those minor versions that has them."""

NESTED_FIELDS = frozenset(
    (
        *("authentication.anonymous.enabled", "authentication.x509.clientCAFile"),
        *("authentication.webhook.cacheTTL", "authentication.webhook.enabled", "authorization.mode"),
        *("authorization.webhook.cacheAuthorizedTTL", "authorization.webhook.cacheUnauthorizedTTL"),
        *("crashLoopBackOff.maxContainerRestartPeriod", "logging.flushFrequency", "logging.format"),
        *("logging.options", "logging.sanitization", "logging.verbosity", "logging.vmodule"),
        *("memorySwap.swapBehavior", "staticPodURLHeader", "tracing.endpoint"),
        *("tracing.samplingRatePerMillion", "userNamespaces.idsPerPod"),
    )
)
"""The paths inside the MAPPING fields, in any of these versions."""

DURATIONS = frozenset(
    (
        *("authentication.webhook.cacheTTL", "authorization.webhook.cacheAuthorizedTTL"),
        *("authorization.webhook.cacheUnauthorizedTTL", "containerLogMonitorInterval", "cpuCFSQuotaPeriod"),
        *("cpuManagerReconcilePeriod", "crashLoopBackOff.maxContainerRestartPeriod"),
        *("evictionPressureTransitionPeriod", "fileCheckFrequency", "httpCheckFrequency"),
        *("imageMaximumGCAge", "imageMinimumGCAge", "nodeStatusReportFrequency", "nodeStatusUpdateFrequency"),
        *("runtimeRequestTimeout", "shutdownGracePeriod", "shutdownGracePeriodCriticalPods"),
        *("streamingConnectionIdleTimeout", "syncFrequency", "volumeStatsAggPeriod"),
    )
)
"""The fields and nested fields whose value is a duration."""


def kubelet_fields(minor: int) -> dict[str, str]:
    """Return the type of each field in Kubernetes 1.`minor`, by name."""
    return {
        name: kind
        for since, kinds in _SINCE.items()
        if since <= minor
        for kind, names in kinds.items()
        for name in names.split()
    }
