# A hypercube whose old messages are in the archive only, so that `kubectl scale` copies little. Its archive is a directory in one
# volume, which is enough for a test on kind or minikube with one node. In production, use a bucket: see docs/tiering.md.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: demo-archive
spec:
  # All pods of one node can mount it.
  accessModes: [ReadWriteOnce]
  resources:
    requests:
      storage: 10Gi
---
apiVersion: hcube.dev/v1alpha1
kind: Hypercube
metadata:
  name: demo
spec:
  slots: 32
  archive:
    url: file:///archive/demo
    claimName: demo-archive
    localRetention: 1m
  storage:
    size: 1Gi
  resources:
    requests:
      cpu: 50m
      memory: 64Mi
    limits:
      memory: 512Mi
  scheduling:
    spread: ScheduleAnyway
