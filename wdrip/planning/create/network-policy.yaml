# NetworkPolicies, enforced on each node by the firewall part of kube-router; pod network and Services stay as they are.
apiVersion: v1
kind: ServiceAccount
metadata: {name: network-policy, namespace: kube-system}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: "system:network-policy"}
rules:
- {apiGroups: [""], resources: [endpoints, namespaces, nodes, pods, services], verbs: [get, list, watch]}
- {apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [get, list, watch]}
- {apiGroups: [networking.k8s.io], resources: [networkpolicies], verbs: [get, list, watch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: "system:network-policy"}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "system:network-policy"}
subjects: [{kind: ServiceAccount, name: network-policy, namespace: kube-system}]
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: network-policy, namespace: kube-system, labels: {k8s-app: network-policy}}
spec:
  selector: {matchLabels: {k8s-app: network-policy}}
  template:
    metadata: {labels: {k8s-app: network-policy}}
    spec:
      serviceAccountName: network-policy
      priorityClassName: system-node-critical
      hostNetwork: true
      tolerations: [{operator: Exists}]
      containers:
      - name: kube-router
        image: $image
        args:
        - --run-firewall=true
        - --run-router=false
        - --run-service-proxy=false
        - --service-cluster-ip-range=$services
        # Not the Service `kubernetes`: a connection that is opened before kube-proxy has started hangs for 30 s.
        - --kubeconfig=/var/lib/kube-proxy/kubeconfig.conf
        env: [{name: NODE_NAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}]
        startupProbe: {httpGet: {path: /healthz, port: 20244}, periodSeconds: 1, failureThreshold: 300}
        livenessProbe: {httpGet: {path: /healthz, port: 20244}, timeoutSeconds: 10}
        resources: {requests: {cpu: 50m, memory: 50Mi}}
        securityContext:
          capabilities: {drop: [ALL], add: [NET_ADMIN, NET_RAW]}
        volumeMounts:
        - {name: lock, mountPath: /run/xtables.lock}
        - {name: kubeconfig, mountPath: /var/lib/kube-proxy}
      volumes:
      - {name: lock, hostPath: {path: /run/xtables.lock, type: FileOrCreate}}
      # It names the API server, and the pod's own token.
      - {name: kubeconfig, configMap: {name: kube-proxy}}
