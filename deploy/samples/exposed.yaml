# Three peers with access from outside the Kubernetes cluster, at port 30080 of every node, for HTTP and Kafka clients. Peers
# only accept requests for known hosts, so add the host names and addresses that your clients use to `hosts`, without ports.
# `hcube k8s status` prints the addresses for clients.
#
# For a load balancer, set `type: LoadBalancer`, remove nodePort and add its name or address to `hosts`. For an Ingress, keep
# the type ClusterIP. If a proxy before the Service has another port, set `service.externalAddress: HOST:PORT`.
apiVersion: hcube.dev/v1alpha1
kind: Hypercube
metadata:
  name: exposed
spec:
  replicas: 3
  slots: 16
  storage:
    size: 1Gi
  resources:
    requests:
      cpu: 50m
      memory: 64Mi
    limits:
      memory: 512Mi
  service:
    type: NodePort
    nodePort: 30080
  hosts:
    - hcube.example.org
    - 192.0.2.10
