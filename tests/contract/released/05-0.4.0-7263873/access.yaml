apiVersion: alibabacloud.com/v1
kind: Config
contexts:
- name: local
  context:
    provider-key: alibaba.local
current-context: local
providers:
- name: alibaba.local
  provider:
    name: alibaba
    value:
      accessKeyId: some-access-key-id
      accessKeySecret: some-access-key-secret
      securityToken: some-security-token
      credentials:
        profile: null
        profileFile: some-profile-file
        uri: null
        oidc: null
        instanceRole: null
        assumeRole:
          roleArn: acs:ram::1:role/wdrip
          sessionName: some-session-name
          sessionSeconds: 3601
          externalId: some-external-id
      bucketName: wdrip-index
      region: cn-hangzhou
      endpoints:
        ecs: http://127.0.0.1:1
        ros: http://127.0.0.1:1
        vpc: http://127.0.0.1:1
        slb: http://127.0.0.1:1
        oss: http://127.0.0.1:1
        ossInternal: http://127.0.0.1:1
        ossDomain: http://127.0.0.1:1
        sts: http://127.0.0.1:1
        metadata: http://127.0.0.1:1
      encryptionKeyFile: some-encryption-key-file
      versionPolicy: exact
      requireSignedPackages: true
temporal:
  address: temporal.example:7233
  namespace: some-namespace
  apiKey: some-api-key
  tls:
    serverName: some-server-name
    serverCaFile: some-server-ca-file
    clientCertFile: some-client-cert-file
    clientKeyFile: some-client-key-file
notifications:
  language: zh
  webUi: http://127.0.0.1:1
  receivers:
  - name: some-name
    type: email
    url: smtps://127.0.0.1:1
    secret: some-secret
    user: some-user
    from: wdrip@example.com
    to:
    - sre@example.com
    language: en
    events:
    - Unhealthy
    clusters:
    - some-clusters
  heartbeat:
    url: http://127.0.0.1:1
    everySeconds: 61
