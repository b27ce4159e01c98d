clusterid: prod
iaas:
  workerCount: 1
  image: some-image
  disk:
    size: 50G
    type: cloud_ssd
  region: cn-hangzhou
  zoneid: cn-hangzhou-k
  zones:
  - cn-hangzhou-k
  - cn-hangzhou-j
  instance: ecs.c6.xlarge
  vpccidr: 10.0.0.0/16
  vpc:
    id: vpc-1
    vswitches:
      cn-hangzhou-k: vsw-1
      cn-hangzhou-j: vsw-2
  deploymentSet: true
  metadataTokens: required
registry: registry.example/k8s
namespace: some-namespace
cloudType: public
kubernetes:
  name: kubernetes
  version: 1.20.4
  kubeadmToken: abcdef.0123456789abcdef
  apiServer:
    extraArgs: &id001
      v: '2'
  controllerManager:
    extraArgs: *id001
  scheduler:
    extraArgs: *id001
  kubelet:
    maxPods: 64
  oidc:
    issuerUrl: https://issuer.example
    clientId: some-client-id
    usernameClaim: some-username-claim
    usernamePrefix: some-username-prefix
    groupsClaim: some-groups-claim
    groupsPrefix: some-groups-prefix
    ca: '-----BEGIN CERTIFICATE-----

      AAAA

      -----END CERTIFICATE-----

      '
  auditPolicy:
    apiVersion: audit.k8s.io/v1
    kind: Policy
    metadata:
      i-1: some-metadata
    rules:
    - level: None
      users:
      - some-users
      userGroups:
      - some-user-groups
      verbs:
      - some-verbs
      resources:
      - group: some-group
        resources:
        - some-resources
        resourceNames:
        - some-resource-names
      namespaces:
      - some-namespaces
      nonResourceURLs:
      - some-non-resource-urls
      omitStages:
      - RequestReceived
      omitManagedFields: true
    omitStages:
    - RequestReceived
    omitManagedFields: true
  auditPolicyFile: null
  encryptSecrets: true
etcd:
  name: etcd
  version: v3.4.3
runtime:
  name: docker
  version: 1.4.4
  registries:
  - host: some-host
    mirrors:
    - https://mirror.example
    ca: '-----BEGIN CERTIFICATE-----

      AAAA

      -----END CERTIFICATE-----

      '
sans:
- api.example
network:
  mode: ipvs
  plugin: none
  podcidr: 172.16.0.0/16
  svccidr: 172.19.0.0/20
  domain: cluster.example
  netMask: 25
apiEndpoint:
  public: false
  allowedSources:
  - 203.0.113.0/24
addons:
  metricsServer: true
  networkPolicy: true
  manifests:
  - some-manifests
backup:
  intervalSeconds: 601
  cron: 0 */2 * * *
  keep: 5
  tiers:
    hourly: 1
    daily: 1
    weekly: 1
  maxAgeSeconds: 90000
  drillEverySeconds: 86401
  fullDrillEverySeconds: 604800
  encrypt: false
  copyTo:
    bucket: wdrip-copies
    region: cn-hangzhou
deletionProtection: true
certificatesAfter: '2024-01-02T03:04:05Z'
quorumLoss:
  actAfterSeconds: 900
maintenanceWindows:
- schedule: 0 2 * * 6
  duration: 2h
  timeZone: Asia/Shanghai
