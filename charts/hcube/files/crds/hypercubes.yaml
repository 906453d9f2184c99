# Generated from operator/crd by `cargo run -p hcube-crd --example crds`. Do not edit.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: hypercubes.hcube.dev
spec:
  group: hcube.dev
  names:
    categories:
      - hcube
    kind: Hypercube
    plural: hypercubes
    shortNames:
      - hc
    singular: hypercube
  scope: Namespaced
  versions:
    - additionalPrinterColumns:
        - description: Whether clients can publish and subscribe
          jsonPath: .status.conditions[?(@.type=="Ready")].status
          name: Ready
          type: string
        - description: Number of peers in the cluster
          jsonPath: .status.replicas
          name: Nodes
          type: integer
        - description: Dimension of the hypercube, which is the length of a vertex label
          jsonPath: .status.dimension
          name: Dimension
          type: integer
        - description: Number of slots with fewer replicas than the replication factor
          jsonPath: .status.slots.underReplicated
          name: Under-replicated
          type: integer
        - description: Age of the newest restore point in the archive
          jsonPath: .status.archive.newestRestorePoint
          name: Restore-point
          type: date
        - description: Reason of the condition Ready
          jsonPath: .status.conditions[?(@.type=="Ready")].reason
          name: Reason
          priority: 1
          type: string
        - description: Number of slots with replicas that move to other peers
          jsonPath: .status.slots.moving
          name: Moving
          priority: 1
          type: integer
        - description: How long messages stay on the volumes; older ones are in the archive only
          jsonPath: .status.archive.localRetention
          name: Local-retention
          priority: 1
          type: string
        - description: Permanent cluster ID
          jsonPath: .status.clusterId
          name: Cluster
          priority: 1
          type: string
        - description: Time since the resource was created
          jsonPath: .metadata.creationTimestamp
          name: Age
          type: date
      name: v1alpha1
      schema:
        openAPIV3Schema:
          description: A hypercube is a replicated publish/subscribe cluster. Each of its peers runs in a pod. `kubectl scale` changes the number of peers.
          properties:
            spec:
              description: The desired state of a hypercube.
              properties:
                access:
                  default:
                    quotas:
                      default: {}
                  description: Clients that are not pods of the allowed namespaces, and limits for all clients.
                  properties:
                    allowedOrigins:
                      description: Origins of web pages that may use the HTTP API (CORS), such as `https://shop.example`. They need a token like any client. There are none by default. A change restarts the peers one at a time.
                      items:
                        maxLength: 300
                        pattern: ^[A-Za-z][A-Za-z0-9+.-]*://[^/*,@?# ]+/?$
                        type: string
                      maxItems: 64
                      type: array
                    console:
                      description: Whether the peers serve the web console. The default is true. A change restarts the peers one at a time.
                      nullable: true
                      type: boolean
                    issuers:
                      description: Further OpenID Connect issuers whose tokens are accepted, for example of a CI system. Their identities have no rights without a HypercubeGrant. A change restarts the peers one at a time.
                      items:
                        description: An OpenID Connect issuer.
                        properties:
                          audience:
                            description: Audience that the tokens must have. The default is `NAME.NAMESPACE.svc`.
                            maxLength: 512
                            minLength: 1
                            nullable: true
                            type: string
                          url:
                            description: URL of the issuer, as in the claim `iss` of its tokens.
                            maxLength: 512
                            minLength: 9
                            pattern: ^https://[A-Za-z0-9.-]+(:[0-9]+)?(/[^?#]*)?$
                            type: string
                        required:
                          - url
                        type: object
                      maxItems: 16
                      type: array
                      x-kubernetes-list-map-keys:
                        - url
                      x-kubernetes-list-type: map
                    kafkaListeners:
                      description: Further ports for Kafka's users, whose rights are ACLs. Both are off by default. A change restarts the peers one at a time.
                      nullable: true
                      properties:
                        certificates:
                          description: Port 9093 requires a client certificate, whose subject is the user. A Service of the type NodePort lacks this port.
                          nullable: true
                          properties:
                            caSecretName:
                              description: Secret in the same namespace, whose key `ca.crt` has the authorities of the clients. Its content can change without a restart.
                              maxLength: 253
                              minLength: 1
                              type: string
                          required:
                            - caSecretName
                          type: object
                        plaintext:
                          description: Who may use the port without TLS.
                          enum:
                            - Login
                            - Anonymous
                          nullable: true
                          type: string
                      type: object
                    quotas:
                      default:
                        default: {}
                      description: How much of the hypercube each namespace may use. The namespace of the Hypercube has no limits unless it is listed. A change applies at once, without a restart.
                      properties:
                        default:
                          default: {}
                          description: Limits of each namespace.
                          properties:
                            partitions:
                              description: Number of partitions of all topics that the namespace owns. The default is 100,000.
                              maximum: 100000000.0
                              minimum: 0.0
                              nullable: true
                              type: integer
                            publishBytesPerSecond:
                              description: Published bytes per second at each peer, such as 50Mi. There is no limit by default.
                              nullable: true
                              pattern: ^(\d+(\.\d*)?|\.\d+)([eE]\d+|[KMGTPE]i|[kMGTPE])?$
                              x-kubernetes-int-or-string: true
                            requestsPerSecond:
                              description: Requests per second at each peer. There is no limit by default.
                              maximum: 1000000000.0
                              minimum: 1.0
                              nullable: true
                              type: integer
                            topics:
                              description: Number of topics that the namespace may own. The default is 10,000.
                              maximum: 100000.0
                              minimum: 0.0
                              nullable: true
                              type: integer
                          type: object
                        namespaces:
                          additionalProperties:
                            description: Limits of a namespace.
                            properties:
                              partitions:
                                description: Number of partitions of all topics that the namespace owns. The default is 100,000.
                                maximum: 100000000.0
                                minimum: 0.0
                                nullable: true
                                type: integer
                              publishBytesPerSecond:
                                description: Published bytes per second at each peer, such as 50Mi. There is no limit by default.
                                nullable: true
                                pattern: ^(\d+(\.\d*)?|\.\d+)([eE]\d+|[KMGTPE]i|[kMGTPE])?$
                                x-kubernetes-int-or-string: true
                              requestsPerSecond:
                                description: Requests per second at each peer. There is no limit by default.
                                maximum: 1000000000.0
                                minimum: 1.0
                                nullable: true
                                type: integer
                              topics:
                                description: Number of topics that the namespace may own. The default is 10,000.
                                maximum: 100000.0
                                minimum: 0.0
                                nullable: true
                                type: integer
                            type: object
                          description: Limits by namespace, or for `token:NAME` and `User:NAME`. They precede the default.
                          maxProperties: 256
                          type: object
                      type: object
                  type: object
                allowedNamespaces:
                  default:
                    from: Same
                  description: Namespaces whose pods may use this hypercube. Each namespace owns the topics that it creates. To use topics of other namespaces, it needs a HypercubeGrant. The namespace of the Hypercube may use all topics.
                  properties:
                    from:
                      default: Same
                      description: Same allows the namespace of the Hypercube, All allows every namespace, and Selector allows the namespaces that match the selector.
                      enum:
                        - Same
                        - All
                        - Selector
                      type: string
                    selector:
                      description: Selects namespaces by their labels.
                      nullable: true
                      properties:
                        matchExpressions:
                          description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                          items:
                            description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                            properties:
                              key:
                                description: key is the label key that the selector applies to.
                                type: string
                              operator:
                                description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                type: string
                              values:
                                description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                                items:
                                  type: string
                                type: array
                            required:
                              - key
                              - operator
                            type: object
                          type: array
                        matchLabels:
                          additionalProperties:
                            type: string
                          description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                          type: object
                      type: object
                  type: object
                  x-kubernetes-validations:
                    - message: allowedNamespaces.selector must be set if, and only if, from is Selector
                      rule: (self.from == 'Selector') == has(self.selector)
                archive:
                  description: Continuous backup in an object store. Removing this field, or the Hypercube, keeps the objects.
                  nullable: true
                  properties:
                    caSecretName:
                      description: Secret whose key `ca.crt` has the certificate authorities of the endpoint.
                      maxLength: 253
                      minLength: 1
                      nullable: true
                      type: string
                    claimName:
                      description: Volume claim for a `file://` URL. All peers mount it, and do not start without it.
                      maxLength: 253
                      minLength: 1
                      nullable: true
                      type: string
                    endpoint:
                      description: URL of the server, if it is not that of the cloud provider. With `https://{bucket}.HOST`, requests to S3 are virtual-hosted.
                      maxLength: 512
                      nullable: true
                      pattern: ^https?://[^@?#]+$
                      type: string
                    identity:
                      description: "Uses credentials of the platform instead: WebIdentity on EKS and AKS, PodIdentity on EKS, or InstanceMetadata, also on GKE."
                      enum:
                        - WebIdentity
                        - PodIdentity
                        - InstanceMetadata
                      nullable: true
                      type: string
                    interval:
                      description: Time between two restore points, from `1s` to `1h`. The default is `30s`.
                      nullable: true
                      pattern: ^[1-9][0-9]{0,8}[smhd]$
                      type: string
                    localRetention:
                      description: How long messages stay on the volumes, such as `1h`. The archive then has the ONLY copy of older ones, and scaling copies little. Removing this field brings all messages back to the volumes.
                      nullable: true
                      pattern: ^[1-9][0-9]{0,8}[smhd]$
                      type: string
                    region:
                      description: Region of an S3 bucket. The default is `us-east-1`.
                      maxLength: 255
                      minLength: 1
                      nullable: true
                      type: string
                    secretName:
                      description: Secret with the credentials, such as the keys `AWS_ACCESS_KEY_ID` and `AWS_SECRET_ACCESS_KEY`. New values need no restart.
                      maxLength: 253
                      minLength: 1
                      nullable: true
                      type: string
                    url:
                      description: "`s3://BUCKET/PATH`, `gs://BUCKET/PATH`, `az://CONTAINER/PATH`, or `file:///archive/PATH` with claimName. Each Hypercube needs its own."
                      maxLength: 512
                      pattern: ^((s3|gs|az)://[^/@?#]|file:///)[^@?#]*$
                      type: string
                    window:
                      description: How long restore points stay, such as `36h`. The default is `7d`.
                      nullable: true
                      pattern: ^[1-9][0-9]{0,8}[smhd]$
                      type: string
                  required:
                    - url
                  type: object
                balanceByLoad:
                  description: Whether leaders move away from a peer that is busy for minutes, and replicas from one whose disk fills first. Each move is an Event. The default is true.
                  nullable: true
                  type: boolean
                deletionPolicy:
                  default: Retain
                  description: What happens to the volumes when the Hypercube is deleted. Retain keeps them, and a new Hypercube with the same name continues with all messages. Delete removes them.
                  enum:
                    - Retain
                    - Delete
                  type: string
                featureLevel:
                  description: Maximum feature level of the hypercube. The level decides which network and disk formats the peers use. Without this field, it rises to the newest level that all peers support. It never falls, and an older version of hcube cannot run with a newer level. To be able to downgrade, set this field to `status.featureLevel` before an upgrade. A change restarts the peers one at a time.
                  maximum: 1000000.0
                  minimum: 1.0
                  nullable: true
                  type: integer
                hosts:
                  description: Additional host names and IP addresses, without ports, that clients use to connect, for example those of a load balancer or an Ingress. Peers reject requests for other hosts. The names of the Service are always accepted. A change restarts the peers one at a time.
                  items:
                    maxLength: 253
                    type: string
                  maxItems: 32
                  type: array
                  x-kubernetes-list-type: set
                image:
                  description: Image of the peers. The default is an option of the operator.
                  maxLength: 512
                  minLength: 1
                  nullable: true
                  type: string
                imagePullPolicy:
                  description: "When to pull the image: Always, IfNotPresent or Never."
                  enum:
                    - Always
                    - IfNotPresent
                    - Never
                  nullable: true
                  type: string
                imagePullSecrets:
                  description: Secrets in the same namespace for pulling the image.
                  items:
                    description: A Secret for pulling images.
                    properties:
                      name:
                        description: Name of the Secret.
                        maxLength: 253
                        minLength: 1
                        type: string
                    required:
                      - name
                    type: object
                  type: array
                limits:
                  default: {}
                  description: Limits for the files of each peer.
                  properties:
                    segmentBytes:
                      description: "Size of a log segment in bytes: a multiple of 512 between 16 MiB and 2 GiB. The default is 64 MiB."
                      maximum: 2147483648.0
                      minimum: 16777216.0
                      multipleOf: 512.0
                      nullable: true
                      type: integer
                  type: object
                networkPolicy:
                  default:
                    enabled: true
                  description: Network access to the peers.
                  properties:
                    clients:
                      description: Sources that may connect to the client port. An empty list allows all sources.
                      items:
                        description: NetworkPolicyPeer describes a peer to allow traffic to/from. Only certain combinations of fields are allowed
                        properties:
                          ipBlock:
                            description: ipBlock defines policy on a particular IPBlock. If this field is set then neither of the other fields can be.
                            properties:
                              cidr:
                                description: cidr is a string representing the IPBlock Valid examples are "192.168.1.0/24" or "2001:db8::/64"
                                type: string
                              except:
                                description: except is a slice of CIDRs that should not be included within an IPBlock Valid examples are "192.168.1.0/24" or "2001:db8::/64" Except values will be rejected if they are outside the cidr range
                                items:
                                  type: string
                                type: array
                            required:
                              - cidr
                            type: object
                          namespaceSelector:
                            description: "namespaceSelector selects namespaces using cluster-scoped labels. This field follows standard label selector semantics; if present but empty, it selects all namespaces.\n\nIf podSelector is also set, then the NetworkPolicyPeer as a whole selects the pods matching podSelector in the namespaces selected by namespaceSelector. Otherwise it selects all pods in the namespaces selected by namespaceSelector."
                            properties:
                              matchExpressions:
                                description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                                items:
                                  description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                  properties:
                                    key:
                                      description: key is the label key that the selector applies to.
                                      type: string
                                    operator:
                                      description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                      type: string
                                    values:
                                      description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                                      items:
                                        type: string
                                      type: array
                                  required:
                                    - key
                                    - operator
                                  type: object
                                type: array
                              matchLabels:
                                additionalProperties:
                                  type: string
                                description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                                type: object
                            type: object
                          podSelector:
                            description: "podSelector is a label selector which selects pods. This field follows standard label selector semantics; if present but empty, it selects all pods.\n\nIf namespaceSelector is also set, then the NetworkPolicyPeer as a whole selects the pods matching podSelector in the Namespaces selected by NamespaceSelector. Otherwise it selects the pods matching podSelector in the policy's own namespace."
                            properties:
                              matchExpressions:
                                description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                                items:
                                  description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                  properties:
                                    key:
                                      description: key is the label key that the selector applies to.
                                      type: string
                                    operator:
                                      description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                      type: string
                                    values:
                                      description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                                      items:
                                        type: string
                                      type: array
                                  required:
                                    - key
                                    - operator
                                  type: object
                                type: array
                              matchLabels:
                                additionalProperties:
                                  type: string
                                description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                                type: object
                            type: object
                        type: object
                      type: array
                    enabled:
                      default: true
                      description: Whether to create a NetworkPolicy. It allows traffic between peers, from the operator to the administration port, and from clients to the client port.
                      type: boolean
                  type: object
                paused:
                  default: false
                  description: Pauses the operator. It still updates the status, but changes neither Kubernetes objects nor members.
                  type: boolean
                podTemplate:
                  default: {}
                  description: Additional labels, annotations and environment variables of the pods.
                  properties:
                    annotations:
                      additionalProperties:
                        type: string
                      description: Additional annotations. They cannot replace annotations of the operator.
                      type: object
                    env:
                      description: Additional environment variables, such as RUST_LOG. They cannot replace variables of the operator.
                      items:
                        description: EnvVar represents an environment variable present in a Container.
                        properties:
                          name:
                            description: Name of the environment variable. Must be a C_IDENTIFIER.
                            type: string
                          value:
                            description: "Variable references $(VAR_NAME) are expanded using the previously defined environment variables in the container and any service environment variables. If a variable cannot be resolved, the reference in the input string will be unchanged. Double $$ are reduced to a single $, which allows for escaping the $(VAR_NAME) syntax: i.e. \"$$(VAR_NAME)\" will produce the string literal \"$(VAR_NAME)\". Escaped references will never be expanded, regardless of whether the variable exists or not. Defaults to \"\"."
                            type: string
                          valueFrom:
                            description: Source for the environment variable's value. Cannot be used if value is not empty.
                            properties:
                              configMapKeyRef:
                                description: Selects a key of a ConfigMap.
                                properties:
                                  key:
                                    description: The key to select.
                                    type: string
                                  name:
                                    description: "Name of the referent. This field is effectively required, but due to backwards compatibility is allowed to be empty. Instances of this type with an empty value here are almost certainly wrong. More info: https://kubernetes.io/docs/concepts/overview/working-with-objects/names/#names"
                                    type: string
                                  optional:
                                    description: Specify whether the ConfigMap or its key must be defined
                                    type: boolean
                                required:
                                  - key
                                  - name
                                type: object
                              fieldRef:
                                description: "Selects a field of the pod: supports metadata.name, metadata.namespace, `metadata.labels['<KEY>']`, `metadata.annotations['<KEY>']`, spec.nodeName, spec.serviceAccountName, status.hostIP, status.podIP, status.podIPs."
                                properties:
                                  apiVersion:
                                    description: Version of the schema the FieldPath is written in terms of, defaults to "v1".
                                    type: string
                                  fieldPath:
                                    description: Path of the field to select in the specified API version.
                                    type: string
                                required:
                                  - fieldPath
                                type: object
                              resourceFieldRef:
                                description: "Selects a resource of the container: only resources limits and requests (limits.cpu, limits.memory, limits.ephemeral-storage, requests.cpu, requests.memory and requests.ephemeral-storage) are currently supported."
                                properties:
                                  containerName:
                                    description: "Container name: required for volumes, optional for env vars"
                                    type: string
                                  divisor:
                                    description: Specifies the output format of the exposed resources, defaults to "1"
                                    nullable: true
                                    x-kubernetes-int-or-string: true
                                  resource:
                                    description: "Required: resource to select"
                                    type: string
                                required:
                                  - resource
                                type: object
                              secretKeyRef:
                                description: Selects a key of a secret in the pod's namespace
                                properties:
                                  key:
                                    description: The key of the secret to select from.  Must be a valid secret key.
                                    type: string
                                  name:
                                    description: "Name of the referent. This field is effectively required, but due to backwards compatibility is allowed to be empty. Instances of this type with an empty value here are almost certainly wrong. More info: https://kubernetes.io/docs/concepts/overview/working-with-objects/names/#names"
                                    type: string
                                  optional:
                                    description: Specify whether the Secret or its key must be defined
                                    type: boolean
                                required:
                                  - key
                                  - name
                                type: object
                            type: object
                        required:
                          - name
                        type: object
                      type: array
                    labels:
                      additionalProperties:
                        type: string
                      description: Additional labels. They cannot replace labels of the operator.
                      type: object
                  type: object
                replicas:
                  default: 3
                  description: Number of peers. The operator never changes this field, so `kubectl scale` and autoscalers can set it. 0 stops all peers, and keeps their volumes.
                  maximum: 1024.0
                  minimum: 0.0
                  type: integer
                replicationFactor:
                  default: 3
                  description: "Number of peers that store each message: 1, 3, 5 or 7. A publish needs a majority of them."
                  enum:
                    - 1
                    - 3
                    - 5
                    - 7
                  maximum: 255.0
                  minimum: 0.0
                  type: integer
                resources:
                  default: {}
                  description: Resource requests and limits of each peer.
                  properties:
                    limits:
                      additionalProperties:
                        pattern: ^(\d+(\.\d*)?|\.\d+)([eE]\d+|[KMGTPE]i|[numkMGTPE])?$
                        x-kubernetes-int-or-string: true
                      description: Maximum resources.
                      type: object
                    requests:
                      additionalProperties:
                        pattern: ^(\d+(\.\d*)?|\.\d+)([eE]\d+|[KMGTPE]i|[numkMGTPE])?$
                        x-kubernetes-int-or-string: true
                      description: Reserved resources. By default 50m of `cpu` and 64Mi of `memory`, each only if it has no limit.
                      type: object
                  type: object
                restore:
                  description: Fills a new hypercube from an archive, whose number of slots it gets. `{}` restores the newest point of `archive`, and continues that archive. It has no effect on a hypercube that exists.
                  nullable: true
                  properties:
                    acceptDataLoss:
                      description: Restores all that is intact. The offsets of damaged messages become holes, which Events and the log of the first peer list.
                      type: boolean
                    at:
                      description: Selects the last restore point up to this time, such as `2026-12-17T08:00:00Z`. Retention then waits for `hcube archive resume`.
                      format: date-time
                      nullable: true
                      type: string
                    caSecretName:
                      description: Secret whose key `ca.crt` has the certificate authorities of the endpoint.
                      maxLength: 253
                      minLength: 1
                      nullable: true
                      type: string
                    claimName:
                      description: Volume claim for a `file://` URL. All peers mount it, and do not start without it.
                      maxLength: 253
                      minLength: 1
                      nullable: true
                      type: string
                    endpoint:
                      description: URL of the server, if it is not that of the cloud provider. With `https://{bucket}.HOST`, requests to S3 are virtual-hosted.
                      maxLength: 512
                      nullable: true
                      pattern: ^https?://[^@?#]+$
                      type: string
                    identity:
                      description: "Uses credentials of the platform instead: WebIdentity on EKS and AKS, PodIdentity on EKS, or InstanceMetadata, also on GKE."
                      enum:
                        - WebIdentity
                        - PodIdentity
                        - InstanceMetadata
                      nullable: true
                      type: string
                    region:
                      description: Region of an S3 bucket. The default is `us-east-1`.
                      maxLength: 255
                      minLength: 1
                      nullable: true
                      type: string
                    secretName:
                      description: Secret with the credentials, such as the keys `AWS_ACCESS_KEY_ID` and `AWS_SECRET_ACCESS_KEY`. New values need no restart.
                      maxLength: 253
                      minLength: 1
                      nullable: true
                      type: string
                    skipWait:
                      description: Takes the archive over at once, without watching for three intervals whether the old hypercube still writes.
                      type: boolean
                    topics:
                      description: Restores only these topics. Requires url.
                      items:
                        type: string
                      maxItems: 256
                      type: array
                    url:
                      description: Only reads the archive at this URL, whose hypercube may keep running. With claimName, it is `file:///restore/PATH`.
                      maxLength: 512
                      nullable: true
                      pattern: ^((s3|gs|az)://[^/@?#]|file:///)[^@?#]*$
                      type: string
                  type: object
                scheduling:
                  default:
                    spread: ScheduleAnyway
                  description: Constraints for the Kubernetes nodes that run the peers.
                  properties:
                    affinity:
                      description: Affinity rules of the pods.
                      nullable: true
                      properties:
                        nodeAffinity:
                          description: Describes node affinity scheduling rules for the pod.
                          properties:
                            preferredDuringSchedulingIgnoredDuringExecution:
                              description: The scheduler will prefer to schedule pods to nodes that satisfy the affinity expressions specified by this field, but it may choose a node that violates one or more of the expressions. The node that is most preferred is the one with the greatest sum of weights, i.e. for each node that meets all of the scheduling requirements (resource request, requiredDuringScheduling affinity expressions, etc.), compute a sum by iterating through the elements of this field and adding "weight" to the sum if the node matches the corresponding matchExpressions; the node(s) with the highest sum are the most preferred.
                              items:
                                description: An empty preferred scheduling term matches all objects with implicit weight 0 (i.e. it's a no-op). A null preferred scheduling term matches no objects (i.e. is also a no-op).
                                properties:
                                  preference:
                                    description: A node selector term, associated with the corresponding weight.
                                    properties:
                                      matchExpressions:
                                        description: A list of node selector requirements by node's labels.
                                        items:
                                          description: A node selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                          properties:
                                            key:
                                              description: The label key that the selector applies to.
                                              type: string
                                            operator:
                                              description: Represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists, DoesNotExist. Gt, and Lt.
                                              type: string
                                            values:
                                              description: An array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. If the operator is Gt or Lt, the values array must have a single element, which will be interpreted as an integer. This array is replaced during a strategic merge patch.
                                              items:
                                                type: string
                                              type: array
                                          required:
                                            - key
                                            - operator
                                          type: object
                                        type: array
                                      matchFields:
                                        description: A list of node selector requirements by node's fields.
                                        items:
                                          description: A node selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                          properties:
                                            key:
                                              description: The label key that the selector applies to.
                                              type: string
                                            operator:
                                              description: Represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists, DoesNotExist. Gt, and Lt.
                                              type: string
                                            values:
                                              description: An array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. If the operator is Gt or Lt, the values array must have a single element, which will be interpreted as an integer. This array is replaced during a strategic merge patch.
                                              items:
                                                type: string
                                              type: array
                                          required:
                                            - key
                                            - operator
                                          type: object
                                        type: array
                                    type: object
                                  weight:
                                    description: Weight associated with matching the corresponding nodeSelectorTerm, in the range 1-100.
                                    format: int32
                                    type: integer
                                required:
                                  - preference
                                  - weight
                                type: object
                              type: array
                            requiredDuringSchedulingIgnoredDuringExecution:
                              description: If the affinity requirements specified by this field are not met at scheduling time, the pod will not be scheduled onto the node. If the affinity requirements specified by this field cease to be met at some point during pod execution (e.g. due to an update), the system may or may not try to eventually evict the pod from its node.
                              properties:
                                nodeSelectorTerms:
                                  description: Required. A list of node selector terms. The terms are ORed.
                                  items:
                                    description: A null or empty node selector term matches no objects. The requirements of them are ANDed. The TopologySelectorTerm type implements a subset of the NodeSelectorTerm.
                                    properties:
                                      matchExpressions:
                                        description: A list of node selector requirements by node's labels.
                                        items:
                                          description: A node selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                          properties:
                                            key:
                                              description: The label key that the selector applies to.
                                              type: string
                                            operator:
                                              description: Represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists, DoesNotExist. Gt, and Lt.
                                              type: string
                                            values:
                                              description: An array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. If the operator is Gt or Lt, the values array must have a single element, which will be interpreted as an integer. This array is replaced during a strategic merge patch.
                                              items:
                                                type: string
                                              type: array
                                          required:
                                            - key
                                            - operator
                                          type: object
                                        type: array
                                      matchFields:
                                        description: A list of node selector requirements by node's fields.
                                        items:
                                          description: A node selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                          properties:
                                            key:
                                              description: The label key that the selector applies to.
                                              type: string
                                            operator:
                                              description: Represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists, DoesNotExist. Gt, and Lt.
                                              type: string
                                            values:
                                              description: An array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. If the operator is Gt or Lt, the values array must have a single element, which will be interpreted as an integer. This array is replaced during a strategic merge patch.
                                              items:
                                                type: string
                                              type: array
                                          required:
                                            - key
                                            - operator
                                          type: object
                                        type: array
                                    type: object
                                  type: array
                              required:
                                - nodeSelectorTerms
                              type: object
                          type: object
                        podAffinity:
                          description: Describes pod affinity scheduling rules (e.g. co-locate this pod in the same node, zone, etc. as some other pod(s)).
                          properties:
                            preferredDuringSchedulingIgnoredDuringExecution:
                              description: The scheduler will prefer to schedule pods to nodes that satisfy the affinity expressions specified by this field, but it may choose a node that violates one or more of the expressions. The node that is most preferred is the one with the greatest sum of weights, i.e. for each node that meets all of the scheduling requirements (resource request, requiredDuringScheduling affinity expressions, etc.), compute a sum by iterating through the elements of this field and adding "weight" to the sum if the node has pods which matches the corresponding podAffinityTerm; the node(s) with the highest sum are the most preferred.
                              items:
                                description: The weights of all of the matched WeightedPodAffinityTerm fields are added per-node to find the most preferred node(s)
                                properties:
                                  podAffinityTerm:
                                    description: Required. A pod affinity term, associated with the corresponding weight.
                                    properties:
                                      labelSelector:
                                        description: A label query over a set of resources, in this case pods. If it's null, this PodAffinityTerm matches with no Pods.
                                        properties:
                                          matchExpressions:
                                            description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                                            items:
                                              description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                              properties:
                                                key:
                                                  description: key is the label key that the selector applies to.
                                                  type: string
                                                operator:
                                                  description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                                  type: string
                                                values:
                                                  description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                                                  items:
                                                    type: string
                                                  type: array
                                              required:
                                                - key
                                                - operator
                                              type: object
                                            type: array
                                          matchLabels:
                                            additionalProperties:
                                              type: string
                                            description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                                            type: object
                                        type: object
                                      matchLabelKeys:
                                        description: MatchLabelKeys is a set of pod label keys to select which pods will be taken into consideration. The keys are used to lookup values from the incoming pod labels, those key-value labels are merged with `labelSelector` as `key in (value)` to select the group of existing pods which pods will be taken into consideration for the incoming pod's pod (anti) affinity. Keys that don't exist in the incoming pod labels will be ignored. The default value is empty. The same key is forbidden to exist in both matchLabelKeys and labelSelector. Also, matchLabelKeys cannot be set when labelSelector isn't set.
                                        items:
                                          type: string
                                        type: array
                                      mismatchLabelKeys:
                                        description: MismatchLabelKeys is a set of pod label keys to select which pods will be taken into consideration. The keys are used to lookup values from the incoming pod labels, those key-value labels are merged with `labelSelector` as `key notin (value)` to select the group of existing pods which pods will be taken into consideration for the incoming pod's pod (anti) affinity. Keys that don't exist in the incoming pod labels will be ignored. The default value is empty. The same key is forbidden to exist in both mismatchLabelKeys and labelSelector. Also, mismatchLabelKeys cannot be set when labelSelector isn't set.
                                        items:
                                          type: string
                                        type: array
                                      namespaceSelector:
                                        description: A label query over the set of namespaces that the term applies to. The term is applied to the union of the namespaces selected by this field and the ones listed in the namespaces field. null selector and null or empty namespaces list means "this pod's namespace". An empty selector ({}) matches all namespaces.
                                        properties:
                                          matchExpressions:
                                            description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                                            items:
                                              description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                              properties:
                                                key:
                                                  description: key is the label key that the selector applies to.
                                                  type: string
                                                operator:
                                                  description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                                  type: string
                                                values:
                                                  description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                                                  items:
                                                    type: string
                                                  type: array
                                              required:
                                                - key
                                                - operator
                                              type: object
                                            type: array
                                          matchLabels:
                                            additionalProperties:
                                              type: string
                                            description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                                            type: object
                                        type: object
                                      namespaces:
                                        description: namespaces specifies a static list of namespace names that the term applies to. The term is applied to the union of the namespaces listed in this field and the ones selected by namespaceSelector. null or empty namespaces list and null namespaceSelector means "this pod's namespace".
                                        items:
                                          type: string
                                        type: array
                                      topologyKey:
                                        description: This pod should be co-located (affinity) or not co-located (anti-affinity) with the pods matching the labelSelector in the specified namespaces, where co-located is defined as running on a node whose value of the label with key topologyKey matches that of any node on which any of the selected pods is running. Empty topologyKey is not allowed.
                                        type: string
                                    required:
                                      - topologyKey
                                    type: object
                                  weight:
                                    description: weight associated with matching the corresponding podAffinityTerm, in the range 1-100.
                                    format: int32
                                    type: integer
                                required:
                                  - podAffinityTerm
                                  - weight
                                type: object
                              type: array
                            requiredDuringSchedulingIgnoredDuringExecution:
                              description: If the affinity requirements specified by this field are not met at scheduling time, the pod will not be scheduled onto the node. If the affinity requirements specified by this field cease to be met at some point during pod execution (e.g. due to a pod label update), the system may or may not try to eventually evict the pod from its node. When there are multiple elements, the lists of nodes corresponding to each podAffinityTerm are intersected, i.e. all terms must be satisfied.
                              items:
                                description: Defines a set of pods (namely those matching the labelSelector relative to the given namespace(s)) that this pod should be co-located (affinity) or not co-located (anti-affinity) with, where co-located is defined as running on a node whose value of the label with key <topologyKey> matches that of any node on which a pod of the set of pods is running
                                properties:
                                  labelSelector:
                                    description: A label query over a set of resources, in this case pods. If it's null, this PodAffinityTerm matches with no Pods.
                                    properties:
                                      matchExpressions:
                                        description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                                        items:
                                          description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                          properties:
                                            key:
                                              description: key is the label key that the selector applies to.
                                              type: string
                                            operator:
                                              description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                              type: string
                                            values:
                                              description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                                              items:
                                                type: string
                                              type: array
                                          required:
                                            - key
                                            - operator
                                          type: object
                                        type: array
                                      matchLabels:
                                        additionalProperties:
                                          type: string
                                        description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                                        type: object
                                    type: object
                                  matchLabelKeys:
                                    description: MatchLabelKeys is a set of pod label keys to select which pods will be taken into consideration. The keys are used to lookup values from the incoming pod labels, those key-value labels are merged with `labelSelector` as `key in (value)` to select the group of existing pods which pods will be taken into consideration for the incoming pod's pod (anti) affinity. Keys that don't exist in the incoming pod labels will be ignored. The default value is empty. The same key is forbidden to exist in both matchLabelKeys and labelSelector. Also, matchLabelKeys cannot be set when labelSelector isn't set.
                                    items:
                                      type: string
                                    type: array
                                  mismatchLabelKeys:
                                    description: MismatchLabelKeys is a set of pod label keys to select which pods will be taken into consideration. The keys are used to lookup values from the incoming pod labels, those key-value labels are merged with `labelSelector` as `key notin (value)` to select the group of existing pods which pods will be taken into consideration for the incoming pod's pod (anti) affinity. Keys that don't exist in the incoming pod labels will be ignored. The default value is empty. The same key is forbidden to exist in both mismatchLabelKeys and labelSelector. Also, mismatchLabelKeys cannot be set when labelSelector isn't set.
                                    items:
                                      type: string
                                    type: array
                                  namespaceSelector:
                                    description: A label query over the set of namespaces that the term applies to. The term is applied to the union of the namespaces selected by this field and the ones listed in the namespaces field. null selector and null or empty namespaces list means "this pod's namespace". An empty selector ({}) matches all namespaces.
                                    properties:
                                      matchExpressions:
                                        description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                                        items:
                                          description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                          properties:
                                            key:
                                              description: key is the label key that the selector applies to.
                                              type: string
                                            operator:
                                              description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                              type: string
                                            values:
                                              description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                                              items:
                                                type: string
                                              type: array
                                          required:
                                            - key
                                            - operator
                                          type: object
                                        type: array
                                      matchLabels:
                                        additionalProperties:
                                          type: string
                                        description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                                        type: object
                                    type: object
                                  namespaces:
                                    description: namespaces specifies a static list of namespace names that the term applies to. The term is applied to the union of the namespaces listed in this field and the ones selected by namespaceSelector. null or empty namespaces list and null namespaceSelector means "this pod's namespace".
                                    items:
                                      type: string
                                    type: array
                                  topologyKey:
                                    description: This pod should be co-located (affinity) or not co-located (anti-affinity) with the pods matching the labelSelector in the specified namespaces, where co-located is defined as running on a node whose value of the label with key topologyKey matches that of any node on which any of the selected pods is running. Empty topologyKey is not allowed.
                                    type: string
                                required:
                                  - topologyKey
                                type: object
                              type: array
                          type: object
                        podAntiAffinity:
                          description: Describes pod anti-affinity scheduling rules (e.g. avoid putting this pod in the same node, zone, etc. as some other pod(s)).
                          properties:
                            preferredDuringSchedulingIgnoredDuringExecution:
                              description: The scheduler will prefer to schedule pods to nodes that satisfy the anti-affinity expressions specified by this field, but it may choose a node that violates one or more of the expressions. The node that is most preferred is the one with the greatest sum of weights, i.e. for each node that meets all of the scheduling requirements (resource request, requiredDuringScheduling anti-affinity expressions, etc.), compute a sum by iterating through the elements of this field and adding "weight" to the sum if the node has pods which matches the corresponding podAffinityTerm; the node(s) with the highest sum are the most preferred.
                              items:
                                description: The weights of all of the matched WeightedPodAffinityTerm fields are added per-node to find the most preferred node(s)
                                properties:
                                  podAffinityTerm:
                                    description: Required. A pod affinity term, associated with the corresponding weight.
                                    properties:
                                      labelSelector:
                                        description: A label query over a set of resources, in this case pods. If it's null, this PodAffinityTerm matches with no Pods.
                                        properties:
                                          matchExpressions:
                                            description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                                            items:
                                              description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                              properties:
                                                key:
                                                  description: key is the label key that the selector applies to.
                                                  type: string
                                                operator:
                                                  description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                                  type: string
                                                values:
                                                  description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                                                  items:
                                                    type: string
                                                  type: array
                                              required:
                                                - key
                                                - operator
                                              type: object
                                            type: array
                                          matchLabels:
                                            additionalProperties:
                                              type: string
                                            description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                                            type: object
                                        type: object
                                      matchLabelKeys:
                                        description: MatchLabelKeys is a set of pod label keys to select which pods will be taken into consideration. The keys are used to lookup values from the incoming pod labels, those key-value labels are merged with `labelSelector` as `key in (value)` to select the group of existing pods which pods will be taken into consideration for the incoming pod's pod (anti) affinity. Keys that don't exist in the incoming pod labels will be ignored. The default value is empty. The same key is forbidden to exist in both matchLabelKeys and labelSelector. Also, matchLabelKeys cannot be set when labelSelector isn't set.
                                        items:
                                          type: string
                                        type: array
                                      mismatchLabelKeys:
                                        description: MismatchLabelKeys is a set of pod label keys to select which pods will be taken into consideration. The keys are used to lookup values from the incoming pod labels, those key-value labels are merged with `labelSelector` as `key notin (value)` to select the group of existing pods which pods will be taken into consideration for the incoming pod's pod (anti) affinity. Keys that don't exist in the incoming pod labels will be ignored. The default value is empty. The same key is forbidden to exist in both mismatchLabelKeys and labelSelector. Also, mismatchLabelKeys cannot be set when labelSelector isn't set.
                                        items:
                                          type: string
                                        type: array
                                      namespaceSelector:
                                        description: A label query over the set of namespaces that the term applies to. The term is applied to the union of the namespaces selected by this field and the ones listed in the namespaces field. null selector and null or empty namespaces list means "this pod's namespace". An empty selector ({}) matches all namespaces.
                                        properties:
                                          matchExpressions:
                                            description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                                            items:
                                              description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                              properties:
                                                key:
                                                  description: key is the label key that the selector applies to.
                                                  type: string
                                                operator:
                                                  description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                                  type: string
                                                values:
                                                  description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                                                  items:
                                                    type: string
                                                  type: array
                                              required:
                                                - key
                                                - operator
                                              type: object
                                            type: array
                                          matchLabels:
                                            additionalProperties:
                                              type: string
                                            description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                                            type: object
                                        type: object
                                      namespaces:
                                        description: namespaces specifies a static list of namespace names that the term applies to. The term is applied to the union of the namespaces listed in this field and the ones selected by namespaceSelector. null or empty namespaces list and null namespaceSelector means "this pod's namespace".
                                        items:
                                          type: string
                                        type: array
                                      topologyKey:
                                        description: This pod should be co-located (affinity) or not co-located (anti-affinity) with the pods matching the labelSelector in the specified namespaces, where co-located is defined as running on a node whose value of the label with key topologyKey matches that of any node on which any of the selected pods is running. Empty topologyKey is not allowed.
                                        type: string
                                    required:
                                      - topologyKey
                                    type: object
                                  weight:
                                    description: weight associated with matching the corresponding podAffinityTerm, in the range 1-100.
                                    format: int32
                                    type: integer
                                required:
                                  - podAffinityTerm
                                  - weight
                                type: object
                              type: array
                            requiredDuringSchedulingIgnoredDuringExecution:
                              description: If the anti-affinity requirements specified by this field are not met at scheduling time, the pod will not be scheduled onto the node. If the anti-affinity requirements specified by this field cease to be met at some point during pod execution (e.g. due to a pod label update), the system may or may not try to eventually evict the pod from its node. When there are multiple elements, the lists of nodes corresponding to each podAffinityTerm are intersected, i.e. all terms must be satisfied.
                              items:
                                description: Defines a set of pods (namely those matching the labelSelector relative to the given namespace(s)) that this pod should be co-located (affinity) or not co-located (anti-affinity) with, where co-located is defined as running on a node whose value of the label with key <topologyKey> matches that of any node on which a pod of the set of pods is running
                                properties:
                                  labelSelector:
                                    description: A label query over a set of resources, in this case pods. If it's null, this PodAffinityTerm matches with no Pods.
                                    properties:
                                      matchExpressions:
                                        description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                                        items:
                                          description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                          properties:
                                            key:
                                              description: key is the label key that the selector applies to.
                                              type: string
                                            operator:
                                              description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                              type: string
                                            values:
                                              description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                                              items:
                                                type: string
                                              type: array
                                          required:
                                            - key
                                            - operator
                                          type: object
                                        type: array
                                      matchLabels:
                                        additionalProperties:
                                          type: string
                                        description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                                        type: object
                                    type: object
                                  matchLabelKeys:
                                    description: MatchLabelKeys is a set of pod label keys to select which pods will be taken into consideration. The keys are used to lookup values from the incoming pod labels, those key-value labels are merged with `labelSelector` as `key in (value)` to select the group of existing pods which pods will be taken into consideration for the incoming pod's pod (anti) affinity. Keys that don't exist in the incoming pod labels will be ignored. The default value is empty. The same key is forbidden to exist in both matchLabelKeys and labelSelector. Also, matchLabelKeys cannot be set when labelSelector isn't set.
                                    items:
                                      type: string
                                    type: array
                                  mismatchLabelKeys:
                                    description: MismatchLabelKeys is a set of pod label keys to select which pods will be taken into consideration. The keys are used to lookup values from the incoming pod labels, those key-value labels are merged with `labelSelector` as `key notin (value)` to select the group of existing pods which pods will be taken into consideration for the incoming pod's pod (anti) affinity. Keys that don't exist in the incoming pod labels will be ignored. The default value is empty. The same key is forbidden to exist in both mismatchLabelKeys and labelSelector. Also, mismatchLabelKeys cannot be set when labelSelector isn't set.
                                    items:
                                      type: string
                                    type: array
                                  namespaceSelector:
                                    description: A label query over the set of namespaces that the term applies to. The term is applied to the union of the namespaces selected by this field and the ones listed in the namespaces field. null selector and null or empty namespaces list means "this pod's namespace". An empty selector ({}) matches all namespaces.
                                    properties:
                                      matchExpressions:
                                        description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                                        items:
                                          description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                          properties:
                                            key:
                                              description: key is the label key that the selector applies to.
                                              type: string
                                            operator:
                                              description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                              type: string
                                            values:
                                              description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                                              items:
                                                type: string
                                              type: array
                                          required:
                                            - key
                                            - operator
                                          type: object
                                        type: array
                                      matchLabels:
                                        additionalProperties:
                                          type: string
                                        description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                                        type: object
                                    type: object
                                  namespaces:
                                    description: namespaces specifies a static list of namespace names that the term applies to. The term is applied to the union of the namespaces listed in this field and the ones selected by namespaceSelector. null or empty namespaces list and null namespaceSelector means "this pod's namespace".
                                    items:
                                      type: string
                                    type: array
                                  topologyKey:
                                    description: This pod should be co-located (affinity) or not co-located (anti-affinity) with the pods matching the labelSelector in the specified namespaces, where co-located is defined as running on a node whose value of the label with key topologyKey matches that of any node on which any of the selected pods is running. Empty topologyKey is not allowed.
                                    type: string
                                required:
                                  - topologyKey
                                type: object
                              type: array
                          type: object
                      type: object
                    nodeSelector:
                      additionalProperties:
                        type: string
                      description: Labels that a node must have.
                      type: object
                    priorityClassName:
                      description: Priority class of the pods.
                      maxLength: 253
                      minLength: 1
                      nullable: true
                      type: string
                    spread:
                      default: ScheduleAnyway
                      description: How to spread the peers over zones and nodes. ScheduleAnyway prefers an even spread. DoNotSchedule requires it, so a peer may stay pending. Nodes whose taints the peers do not tolerate do not count.
                      enum:
                        - ScheduleAnyway
                        - DoNotSchedule
                      type: string
                    tolerations:
                      description: Tolerated node taints.
                      items:
                        description: The pod this Toleration is attached to tolerates any taint that matches the triple <key,value,effect> using the matching operator <operator>.
                        properties:
                          effect:
                            description: Effect indicates the taint effect to match. Empty means match all taint effects. When specified, allowed values are NoSchedule, PreferNoSchedule and NoExecute.
                            type: string
                          key:
                            description: Key is the taint key that the toleration applies to. Empty means match all taint keys. If the key is empty, operator must be Exists; this combination means to match all values and all keys.
                            type: string
                          operator:
                            description: Operator represents a key's relationship to the value. Valid operators are Exists and Equal. Defaults to Equal. Exists is equivalent to wildcard for value, so that a pod can tolerate all taints of a particular category.
                            type: string
                          tolerationSeconds:
                            description: TolerationSeconds represents the period of time the toleration (which must be of effect NoExecute, otherwise this field is ignored) tolerates the taint. By default, it is not set, which means tolerate the taint forever (do not evict). Zero and negative values will be treated as 0 (evict immediately) by the system.
                            format: int64
                            type: integer
                          value:
                            description: Value is the taint value the toleration matches to. If the operator is Exists, the value should be empty, otherwise just a regular string.
                            type: string
                        type: object
                      type: array
                  type: object
                secretRotation:
                  default: 0
                  description: Increase this number to replace the administration token, the peer secret and the certificate authority. The peers restart three times, one at a time, and stay connected during the rotation. Clients can connect with the previous certificate authority; see `tls.previousCA`.
                  maximum: 1000000.0
                  minimum: 0.0
                  type: integer
                service:
                  default:
                    type: ClusterIP
                  description: Service for clients.
                  properties:
                    annotations:
                      additionalProperties:
                        type: string
                      description: Annotations of the Service, for example for a load balancer. They cannot replace annotations of the operator.
                      type: object
                    externalAddress:
                      description: The address that Kafka clients outside the cluster are sent to, as `host:port`. By default, they get the name that they have called or the first IP address of `hosts`, with the node port or port 8000 of a load balancer. Set it to choose among several IP addresses, or if a proxy has another port. A change restarts the peers one at a time.
                      maxLength: 259
                      nullable: true
                      type: string
                    nodePort:
                      description: The port of every node. By default, Kubernetes chooses one. With the type NodePort and `hosts`, a change restarts the peers one at a time.
                      maximum: 65535.0
                      minimum: 1.0
                      nullable: true
                      type: integer
                    type:
                      default: ClusterIP
                      description: ClusterIP accepts connections from inside the Kubernetes cluster. NodePort also accepts them at a port of every node, and LoadBalancer also at an external address. Add the external host names and addresses to `hosts`.
                      enum:
                        - ClusterIP
                        - NodePort
                        - LoadBalancer
                      type: string
                  type: object
                  x-kubernetes-validations:
                    - message: service.nodePort requires service.type NodePort or LoadBalancer
                      rule: "!has(self.nodePort) || self.type != 'ClusterIP'"
                    - message: service.externalAddress must be a host and a port, such as kafka.example.org:9092 or 192.0.2.7:30080
                      rule: "!has(self.externalAddress) || self.externalAddress.matches('^([A-Za-z0-9][-A-Za-z0-9.]*|\\\\[[0-9A-Fa-f:.]+\\\\]):[1-9][0-9]{0,4}$')"
                serviceAccount:
                  description: ServiceAccount of the peers.
                  nullable: true
                  properties:
                    annotations:
                      additionalProperties:
                        type: string
                      description: Annotations, such as the role for `archive.identity`. A change restarts the peers one at a time.
                      type: object
                  type: object
                slots:
                  default: 64
                  description: Number of slots. Each slot is a replicated log, and all topics share the slots. A power of two. Cannot be changed after the hypercube was created.
                  enum:
                    - 1
                    - 2
                    - 4
                    - 8
                    - 16
                    - 32
                    - 64
                    - 128
                    - 256
                    - 512
                    - 1024
                    - 2048
                    - 4096
                  maximum: 65535.0
                  minimum: 0.0
                  type: integer
                storage:
                  default:
                    size: 10Gi
                    whenScaled: Delete
                  description: Volume of each peer.
                  properties:
                    className:
                      description: The former name of `storageClassName`.
                      maxLength: 253
                      minLength: 1
                      nullable: true
                      type: string
                    size:
                      default: 10Gi
                      description: Size of the volume. It can be increased if the storage class allows volume expansion. It cannot be reduced, except to revert an increase that no volume has followed yet.
                      maxLength: 32
                      pattern: ^\d+(\.\d+)?([KMGTPE]i?|k)?$
                      type: string
                    storageClassName:
                      description: Storage class of the volume. By default, Kubernetes uses its default class. Cannot be changed after the hypercube was created. An earlier change replaces the empty volumes.
                      maxLength: 253
                      minLength: 1
                      nullable: true
                      type: string
                    whenScaled:
                      default: Delete
                      description: What happens to the volume of a peer that was removed by scaling down. Other peers have its data by then. A retained volume cannot be used again, so delete it before you scale up.
                      enum:
                        - Delete
                        - Retain
                      type: string
                  type: object
                  x-kubernetes-validations:
                    - message: storage.size must be at least 256Mi
                      rule: quantity(self.size).compareTo(quantity('256Mi')) >= 0
                    - message: "storage.className is the former name of storage.storageClassName: remove it"
                      rule: "!has(self.className) || !has(self.storageClassName) || self.className == self.storageClassName"
                tls:
                  default:
                    previousCA: Accept
                  description: TLS certificates for clients.
                  properties:
                    previousCA:
                      default: Accept
                      description: Whether clients may connect that only know the certificate authority (CA) from before a rotation. Accept allows it until that CA expires; the condition PreviousCAAccepted has the date. Refuse ends it at once, for example after the key of the CA was stolen.
                      enum:
                        - Accept
                        - Refuse
                      type: string
                    secretName:
                      description: Secret of type `kubernetes.io/tls` in the same namespace, for example of cert-manager. Its certificate is used for the names that it contains. For all others, and without this field, the peers make their own certificates. A change restarts the peers one at a time.
                      maxLength: 253
                      minLength: 1
                      nullable: true
                      type: string
                  type: object
              type: object
              x-kubernetes-validations:
                - message: replicas must be at least replicationFactor (3 by default), as each replica needs its own peer; 0 stops all
                  rule: self.replicas >= self.replicationFactor || self.replicas == 0
                - message: restore requires archive, which it takes over, or restore.url, which it only reads
                  rule: "!has(self.restore) || has(self.restore.url) || has(self.archive)"
                - message: restore.topics requires restore.url, because a part of an archive cannot continue it
                  rule: "!has(self.restore) || has(self.restore.url) || !has(self.restore.topics)"
                - message: hosts must be host names or IP addresses without ports, such as hcube.example.org or 192.0.2.7
                  rule: "!has(self.hosts) || self.hosts.all(host, host.matches('^([A-Za-z0-9]([-A-Za-z0-9.]*[A-Za-z0-9])?|[0-9A-Fa-f]*:[0-9A-Fa-f:.]*)$'))"
            status:
              description: The observed state of a hypercube.
              nullable: true
              properties:
                archive:
                  description: Restore points of the archive.
                  nullable: true
                  properties:
                    bytes:
                      description: Size of the messages in the last checkpoint.
                      minimum: 0.0
                      type: integer
                    localRetention:
                      description: How long messages stay on the volumes, or `returning` until all are back there.
                      nullable: true
                      type: string
                    newestRestorePoint:
                      description: Time of the newest restore point. It is updated twice a minute.
                      nullable: true
                      type: string
                    oldestRestorePoint:
                      description: Time of the oldest restore point.
                      nullable: true
                      type: string
                    onlyCopyAt:
                      description: The URL of the archive while it may have the only copy of some messages.
                      maxLength: 512
                      nullable: true
                      type: string
                    pendingBytes:
                      description: Size of the messages that it has left for the next ones.
                      minimum: 0.0
                      type: integer
                  required:
                    - bytes
                    - pendingBytes
                  type: object
                bootstrapPeers:
                  description: Number of peers at the bootstrap.
                  maximum: 65535.0
                  minimum: 0.0
                  nullable: true
                  type: integer
                bootstrapped:
                  default: false
                  description: Whether the cluster was bootstrapped. It is never bootstrapped again. Peers that lose their volumes are replaced.
                  type: boolean
                clusterId:
                  description: Permanent cluster ID. It is assigned before the cluster is bootstrapped.
                  nullable: true
                  type: string
                conditions:
                  description: "Conditions: Ready, Reconciling, Stalled, Draining, Rebalancing, Degraded, PreviousCAAccepted and, with an archive, Archiving."
                  items:
                    description: Condition contains details for one aspect of the current state of this API Resource.
                    properties:
                      lastTransitionTime:
                        description: lastTransitionTime is the last time the condition transitioned from one status to another. This should be when the underlying condition changed.  If that is not known, then using the time when the API field changed is acceptable.
                        format: date-time
                        type: string
                      message:
                        description: message is a human readable message indicating details about the transition. This may be an empty string.
                        type: string
                      observedGeneration:
                        description: observedGeneration represents the .metadata.generation that the condition was set based upon. For instance, if .metadata.generation is currently 12, but the .status.conditions[x].observedGeneration is 9, the condition is out of date with respect to the current state of the instance.
                        format: int64
                        type: integer
                      reason:
                        description: reason contains a programmatic identifier indicating the reason for the condition's last transition. Producers of specific condition types may define expected values and meanings for this field, and whether the values are considered a guaranteed API. The value should be a CamelCase string. This field may not be empty.
                        type: string
                      status:
                        description: status of the condition, one of True, False, Unknown.
                        type: string
                      type:
                        description: type of condition in CamelCase or in foo.example.com/CamelCase.
                        type: string
                    required:
                      - lastTransitionTime
                      - message
                      - reason
                      - status
                      - type
                    type: object
                  type: array
                  x-kubernetes-list-map-keys:
                    - type
                  x-kubernetes-list-type: map
                dimension:
                  description: Dimension of the hypercube, which is the length of a vertex label.
                  maximum: 255.0
                  minimum: 0.0
                  nullable: true
                  type: integer
                externalAddresses:
                  description: Addresses for clients outside the Kubernetes cluster, as `host:port`.
                  items:
                    type: string
                  type: array
                featureLevel:
                  description: Current feature level of the cluster. `spec.featureLevel` cannot be lower.
                  minimum: 0.0
                  nullable: true
                  type: integer
                managedTopics:
                  description: Topics of HypercubeTopics with the deletionPolicy Delete or DeleteIfEmpty.
                  items:
                    description: A topic that is managed by a HypercubeTopic.
                    properties:
                      deletionPolicy:
                        description: What happens to the topic when the HypercubeTopic is deleted.
                        enum:
                          - Retain
                          - Delete
                          - DeleteIfEmpty
                        type: string
                      id:
                        description: ID of the topic. A topic that is deleted and created again has a new ID.
                        type: string
                      name:
                        description: Name of the topic.
                        type: string
                      resource:
                        description: The HypercubeTopic, as `namespace/name`.
                        type: string
                    required:
                      - deletionPolicy
                      - id
                      - name
                      - resource
                    type: object
                  type: array
                members:
                  description: Peers of the cluster, by vertex.
                  items:
                    description: A peer of the cluster.
                    properties:
                      label:
                        description: Vertex label, in binary digits.
                        type: string
                      nodeId:
                        description: Node ID. It is never reused.
                        minimum: 0.0
                        type: integer
                      pod:
                        description: Name of the pod.
                        type: string
                      replicas:
                        description: Number of replicas that are assigned to the peer.
                        minimum: 0.0
                        type: integer
                      state:
                        description: "State of the peer: Up, Down, Joining or Leaving."
                        enum:
                          - Up
                          - Down
                          - Joining
                          - Leaving
                        type: string
                      vertex:
                        description: Vertex number. It equals the ordinal of the pod.
                        maximum: 65535.0
                        minimum: 0.0
                        type: integer
                      zone:
                        description: Zone of the pod, used as its failure domain.
                        type: string
                    required:
                      - label
                      - nodeId
                      - pod
                      - replicas
                      - state
                      - vertex
                    type: object
                  type: array
                movesByLoad:
                  description: Number of the moves of leaders and replicas that load has caused.
                  minimum: 0.0
                  nullable: true
                  type: integer
                observedGeneration:
                  description: The generation of the spec that this status describes.
                  format: int64
                  nullable: true
                  type: integer
                operator:
                  description: The operator that manages this Hypercube, as `namespace/lease`.
                  nullable: true
                  type: string
                orphanedTopics:
                  description: "Topics whose HypercubeTopics were deleted while the operator was not running, so that their deletionPolicy was not applied. To keep such a topic, create a HypercubeTopic with its name. To delete topics with their messages, set the annotation `hcube.dev/drop-orphans: ID,ID` on the Hypercube."
                  items:
                    description: A topic whose HypercubeTopic was deleted while the operator was not running.
                    properties:
                      id:
                        description: ID of the topic. A topic that is deleted and created again has a new ID.
                        type: string
                      name:
                        description: Name of the topic.
                        type: string
                      resource:
                        description: The deleted HypercubeTopic, as `namespace/name`.
                        type: string
                    required:
                      - id
                      - name
                      - resource
                    type: object
                  type: array
                replicas:
                  default: 0
                  description: Number of peers in the cluster.
                  format: int32
                  type: integer
                replicationFactor:
                  description: Current replication factor of the cluster.
                  maximum: 255.0
                  minimum: 0.0
                  nullable: true
                  type: integer
                secretRotation:
                  description: Progress of the secret rotation.
                  nullable: true
                  properties:
                    number:
                      description: Number of the last rotation that was started.
                      minimum: 0.0
                      type: integer
                    step:
                      description: "Step of the rotation: Introduced, Switched, or Settled when it is complete."
                      type: string
                  required:
                    - number
                    - step
                  type: object
                selector:
                  description: Label selector of the pods, for `kubectl scale` and autoscalers.
                  nullable: true
                  type: string
                slots:
                  description: Slots of the cluster.
                  nullable: true
                  properties:
                    moving:
                      description: Number of slots with replicas that move, or wait to move, to other peers.
                      minimum: 0.0
                      type: integer
                    total:
                      description: Number of slots.
                      minimum: 0.0
                      type: integer
                    underReplicated:
                      description: Number of slots with fewer replicas than the replication factor.
                      minimum: 0.0
                      type: integer
                  required:
                    - moving
                    - total
                    - underReplicated
                  type: object
                storageSize:
                  description: The largest requested volume size. `spec.storage.size` cannot be lower.
                  maxLength: 32
                  type: string
              type: object
          required:
            - spec
          title: Hypercube
          type: object
          x-kubernetes-validations:
            - message: the name must have 1 to 40 characters from a-z, 0-9 and -, start with a letter and not end with -
              rule: self.metadata.name.matches('^[a-z]([-a-z0-9]{0,38}[a-z0-9])?$')
            - message: storage.size cannot be reduced, because volumes cannot shrink
              rule: quantity(self.spec.storage.size).compareTo(quantity(oldSelf.spec.storage.size)) >= 0 || (has(self.status) && has(self.status.storageSize) && quantity(self.spec.storage.size).compareTo(quantity(self.status.storageSize)) >= 0)
            - message: the archive has the only copy of old messages, so it cannot be removed or get another url; remove archive.localRetention first, and wait until status.archive.onlyCopyAt is gone
              rule: "!has(self.status) || !has(self.status.archive) || !has(self.status.archive.onlyCopyAt) || (has(self.spec.archive) ? self.spec.archive.url : '') in [self.status.archive.onlyCopyAt, has(oldSelf.spec.archive) ? oldSelf.spec.archive.url : '']"
            - message: slots cannot be changed after the hypercube was created
              rule: self.spec.slots == oldSelf.spec.slots || !has(self.status) || !has(self.status.clusterId) || (has(self.status.slots) && self.spec.slots == self.status.slots.total)
            - message: storage.storageClassName cannot be changed after the hypercube was created
              rule: "!has(self.status) || !has(self.status.clusterId) || (has(self.spec.storage.storageClassName) ? self.spec.storage.storageClassName : has(self.spec.storage.className) ? self.spec.storage.className : '') == (has(oldSelf.spec.storage.storageClassName) ? oldSelf.spec.storage.storageClassName : has(oldSelf.spec.storage.className) ? oldSelf.spec.storage.className : '')"
      served: true
      storage: true
      subresources:
        scale:
          labelSelectorPath: .status.selector
          specReplicasPath: .spec.replicas
          statusReplicasPath: .status.replicas
        status: {}
