# Values for the Helm chart alibaba-cloud-csi-driver 1.36.2: disks only, on a wdrip cluster.
# See docs/tasks/cloud-controllers.md.
deploy:
  ack: false
  # The controller's pods cannot ask the metadata service for the region, or for the keys of a RAM role.
  regionID: cn-hangzhou
  # The Secret csi-access-key.
  accessKey: {enabled: true}
  # The controller labels the Nodes, so that the plugin on each Node does not get the access key.
  labeler: {enabled: true}
csi:
  nas: {enabled: false, controller: {enabled: false}}
  oss: {enabled: false, controller: {enabled: false}}
# Use storage-class.yaml, which tags the disks.
defaultStorageClass: {enabled: false}
defaultVolumeSnapshotClass: {enabled: false}
