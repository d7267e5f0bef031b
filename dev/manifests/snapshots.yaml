# A copy of the volume's file, made while its file system is frozen.
apiVersion: snapshot.storage.k8s.io/v1
kind: VolumeSnapshotClass
metadata:
  name: local
driver: csi.backlot.dev
deletionPolicy: Delete
