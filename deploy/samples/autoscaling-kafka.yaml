# KEDA scales the Deployment `billing`, whose Kafka consumers read the topic `orders` as the group `billing`: one pod for a lag of
# 100 messages. `hcube k8s volume demo` prints the volume of these pods, and with --kafka their settings.
#
# Create the Secret first:
#
#   token=$(hcube --hypercube demo token create keda --can subscribe --topics orders --expires never)
#   kubectl create secret generic billing-keda --from-literal=username=keda --from-literal=password="$token"
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata:
  name: billing
spec:
  scaleTargetRef:
    name: billing
  maxReplicaCount: 4
  triggers:
    - type: kafka
      metadata:
        # `default` is the namespace of the Hypercube `demo`, here and in the name of the ConfigMap.
        bootstrapServers: demo.default.svc:8000
        # With the namespace of the consumers.
        consumerGroup: default/billing
        topic: orders
        lagThreshold: "100"
        offsetResetPolicy: earliest
        sasl: plaintext
        tls: enable
      authenticationRef:
        name: billing
---
apiVersion: keda.sh/v1alpha1
kind: TriggerAuthentication
metadata:
  name: billing
spec:
  configMapTargetRef:
    - parameter: ca
      name: hcube-demo.default
      key: ca.crt
  secretTargetRef:
    - parameter: username
      name: billing-keda
      key: username
    - parameter: password
      name: billing-keda
      key: password
