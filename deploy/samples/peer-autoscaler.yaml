# Grows and shrinks the Hypercube of tiering.yaml with the CPU time of its peers. Needs metrics-server. Leave `replicas` out of the
# Hypercube, or each `kubectl apply` resets it.
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: demo
spec:
  scaleTargetRef:
    apiVersion: hcube.dev/v1alpha1
    kind: Hypercube
    name: demo
  # At least the replication factor.
  minReplicas: 3
  # At most a quarter of the slots.
  maxReplicas: 8
  metrics:
    # Not memory: peers use what they get for buffers.
    - type: Resource
      resource:
        name: cpu
        target:
          # One thread limits a peer, so this is less than a core, whatever the pods request.
          type: AverageValue
          averageValue: 600m
  behavior:
    scaleUp:
      # A move takes CPU time itself, which must not cause the next one.
      stabilizationWindowSeconds: 60
      policies:
        - {type: Pods, value: 2, periodSeconds: 60}
    scaleDown:
      stabilizationWindowSeconds: 600
      policies:
        - {type: Pods, value: 1, periodSeconds: 900}
