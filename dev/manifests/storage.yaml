# Volumes with a size, from dev/csi.
apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata:
  name: csi.backlot.dev
spec:
  attachRequired: false
  podInfoOnMount: false
  fsGroupPolicy: File
  volumeLifecycleModes: [Persistent]
---
# Like a local disk, a volume is lost with its node.
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: local
  annotations: { storageclass.kubernetes.io/is-default-class: "true" }
provisioner: csi.backlot.dev
parameters: { type: local }
volumeBindingMode: WaitForFirstConsumer
allowVolumeExpansion: true
reclaimPolicy: Delete
---
# A volume can be used by any node, one at a time.
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: network
provisioner: csi.backlot.dev
parameters: { type: network }
volumeBindingMode: Immediate
allowVolumeExpansion: true
reclaimPolicy: Delete
