# ESSD disks for volume claims, by Alibaba Cloud's CSI driver.
# Replace CLUSTER_NAME. See docs/tasks/cloud-controllers.md.
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: essd
  annotations: {storageclass.kubernetes.io/is-default-class: "true"}
provisioner: diskplugin.csi.alibabacloud.com
parameters:
  type: cloud_essd
  # Outside ACK the driver does not tag a disk with its cluster. `wdrip delete` finds disks by this tag.
  diskTags/ack.aliyun.com: CLUSTER_NAME
# With the default, Delete, a deleted claim or namespace takes its disks with it, and `wdrip restore` can only bring back
# empty claims. A retained disk is billed until you release it.
reclaimPolicy: Retain
# A disk belongs to one zone, so it is created in the zone of its pod.
volumeBindingMode: WaitForFirstConsumer
allowVolumeExpansion: true
