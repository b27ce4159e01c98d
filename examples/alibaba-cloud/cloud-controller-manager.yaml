# Alibaba Cloud's controller manager for a wdrip cluster: load balancers for Services.
# Replace CLUSTER_NAME. See docs/tasks/cloud-controllers.md.
apiVersion: v1
kind: ConfigMap
metadata: {name: cloud-controller-manager, namespace: kube-system}
data:
  # clusterID becomes a tag of every load balancer, by which `wdrip delete` finds them.
  # Without an access key here, the program uses the master's RAM role.
  config.yaml: |
    Global:
      clusterID: CLUSTER_NAME
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: cloud-controller-manager, namespace: kube-system}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: cloud-controller-manager}
rules:
- {apiGroups: [""], resources: [nodes, pods, services, endpoints], verbs: [get, list, watch]}
- {apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [get, list, watch]}
- {apiGroups: [""], resources: [services, services/status, pods/status], verbs: [patch, update]}
- {apiGroups: [""], resources: [events], verbs: [create, patch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: cloud-controller-manager}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: cloud-controller-manager}
subjects:
- {kind: ServiceAccount, name: cloud-controller-manager, namespace: kube-system}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: cloud-controller-manager, namespace: kube-system}
rules:
- {apiGroups: [coordination.k8s.io], resources: [leases], verbs: [create]}
- {apiGroups: [coordination.k8s.io], resources: [leases], resourceNames: [ccm], verbs: [get, update]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: cloud-controller-manager, namespace: kube-system}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: cloud-controller-manager}
subjects:
- {kind: ServiceAccount, name: cloud-controller-manager, namespace: kube-system}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: cloud-controller-manager, namespace: kube-system}
spec:
  selector:
    matchLabels: {k8s-app: cloud-controller-manager}
  template:
    metadata:
      labels: {k8s-app: cloud-controller-manager}
    spec:
      # It reaches the API server with this account's token, so the masters need no kubeconfig for it.
      serviceAccountName: cloud-controller-manager
      priorityClassName: system-cluster-critical
      hostNetwork: true
      nodeSelector: {node-role.kubernetes.io/control-plane: ""}
      tolerations:
      - {key: node-role.kubernetes.io/control-plane, effect: NoSchedule}
      - {key: node-role.kubernetes.io/master, effect: NoSchedule}
      containers:
      - name: manager
        image: registry.cn-hangzhou.aliyuncs.com/acs/cloud-controller-manager-amd64:v2.14.0
        command: [/cloud-controller-manager]
        args:
        - --cloud-config=/config/config.yaml
        # wdrip manages the Nodes, and its pod network needs no routes in the VPC.
        - --controllers=service
        - --configure-cloud-routes=false
        - --health-probe-bind-addr=127.0.0.1:10258
        - --pprof-bind-addr=127.0.0.1:6060
        - --metrics-bind-addr=0
        livenessProbe:
          httpGet: {host: 127.0.0.1, port: 10258, path: /healthz}
          periodSeconds: 20
          timeoutSeconds: 10
          failureThreshold: 6
        resources:
          requests: {cpu: 50m, memory: 128Mi}
        securityContext:
          runAsUser: 65532
          allowPrivilegeEscalation: false
          capabilities: {drop: [ALL]}
          readOnlyRootFilesystem: true
        volumeMounts:
        - {name: config, mountPath: /config}
      volumes:
      - name: config
        configMap: {name: cloud-controller-manager}
