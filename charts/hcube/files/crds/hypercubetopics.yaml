# Generated from operator/crd by `cargo run -p hcube-crd --example crds`. Do not edit.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: hypercubetopics.hcube.dev
spec:
  group: hcube.dev
  names:
    categories:
      - hcube
    kind: HypercubeTopic
    plural: hypercubetopics
    shortNames:
      - hctopic
    singular: hypercubetopic
  scope: Namespaced
  versions:
    - additionalPrinterColumns:
        - description: Whether the topic matches its spec
          jsonPath: .status.conditions[?(@.type=="Ready")].status
          name: Ready
          type: string
        - description: Name of the Hypercube
          jsonPath: .spec.hypercube.name
          name: Hypercube
          type: string
        - description: Name of the topic
          jsonPath: .status.topic
          name: Topic
          type: string
        - description: Number of partitions
          jsonPath: .spec.partitions
          name: Partitions
          type: integer
        - description: Number of stored messages, updated every minute
          jsonPath: .status.messages
          name: Messages
          type: integer
        - description: Messages that the slowest declared consumer group has not finished, updated every minute
          jsonPath: .status.lag
          name: Lag
          type: integer
        - description: Reason of the condition Ready
          jsonPath: .status.conditions[?(@.type=="Ready")].reason
          name: Reason
          priority: 1
          type: string
        - description: Time since the resource was created
          jsonPath: .metadata.creationTimestamp
          name: Age
          type: date
      name: v1alpha1
      schema:
        openAPIV3Schema:
          description: A topic of a Hypercube. The operator creates the topic and keeps its settings as declared here.
          properties:
            spec:
              description: The desired state of a topic.
              properties:
                compaction:
                  description: Keeps only the latest message of each key; `{}` has Kafka's defaults. The retention applies as well. Without this field, the topic stays as it is.
                  nullable: true
                  properties:
                    dirtyPercent:
                      description: "The share of the bytes that must be new for a compaction: `min.cleanable.dirty.ratio`. The default is 50."
                      maximum: 100.0
                      minimum: 0.0
                      nullable: true
                      type: integer
                    maxLagSeconds:
                      description: "Older messages are compacted, however few they are: `max.compaction.lag.ms`. By default, there is no such limit."
                      maximum: 3000000000.0
                      minimum: 1.0
                      nullable: true
                      type: integer
                    minLagSeconds:
                      description: "Younger messages are not compacted: `min.compaction.lag.ms`. The default is 0."
                      maximum: 3000000000.0
                      minimum: 0.0
                      nullable: true
                      type: integer
                    tombstoneSeconds:
                      description: "How long a deletion stays visible: `delete.retention.ms`. The default is a day."
                      maximum: 3000000000.0
                      minimum: 0.0
                      nullable: true
                      type: integer
                  type: object
                deletionPolicy:
                  default: Retain
                  description: What happens to the topic when this resource is deleted. Retain keeps it, Delete deletes it with its messages, and DeleteIfEmpty deletes it if it has no messages.
                  enum:
                    - Retain
                    - Delete
                    - DeleteIfEmpty
                  type: string
                groups:
                  description: "Consumer groups of the topic. The operator creates them and keeps their settings as declared here. It never deletes a group: one that is removed from this list keeps its progress until `hcube group delete`. Consumers can also use groups that are not listed."
                  items:
                    description: A consumer group, whose consumers share the messages of the topic.
                    properties:
                      attempts:
                        default: 5
                        description: Number of deliveries after which a message that still fails is dead.
                        maximum: 1000.0
                        minimum: 2.0
                        type: integer
                      backoffSeconds:
                        default:
                          - 1
                          - 10
                        description: Delays before a failed message is delivered again, in seconds. The last one repeats.
                        items:
                          maximum: 86400.0
                          minimum: 0.0
                          type: integer
                        maxItems: 16
                        type: array
                      from:
                        default: earliest
                        description: "Where a new group starts: `earliest`, `latest`, or a time such as `2026-12-17T08:00:00Z`. It has no effect on an existing group; `hcube group reset` moves one."
                        pattern: ^(earliest|latest|\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d{1,9})?(Z|[+-]\d\d:\d\d))$
                        type: string
                      leaseSeconds:
                        default: 30
                        description: How long a consumer has for a message before another one receives it, in seconds. Each acknowledgement or renewal starts the time again.
                        maximum: 3600.0
                        minimum: 1.0
                        type: integer
                      name:
                        description: Name of the group.
                        maxLength: 255
                        minLength: 1
                        pattern: ^([A-Za-z0-9_-]|\.\.?[A-Za-z0-9_-]|\.{3})[A-Za-z0-9._-]*$
                        type: string
                      order:
                        default: Partition
                        description: Order of delivery. Partition delivers the messages of a partition in order, each after all before it are finished. None is a work queue, whose messages are processed concurrently. The order of an existing group cannot be changed.
                        enum:
                          - Partition
                          - None
                        type: string
                    required:
                      - name
                    type: object
                  maxItems: 100
                  type: array
                  x-kubernetes-list-map-keys:
                    - name
                  x-kubernetes-list-type: map
                hypercube:
                  description: The Hypercube of the topic. Cannot be changed.
                  properties:
                    name:
                      description: Name of the Hypercube.
                      maxLength: 40
                      minLength: 1
                      type: string
                    namespace:
                      description: Namespace of the Hypercube. The default is the namespace of this resource. `spec.allowedNamespaces` of the Hypercube has to allow other namespaces.
                      maxLength: 63
                      minLength: 1
                      nullable: true
                      type: string
                  required:
                    - name
                  type: object
                maxMessageSize:
                  description: Maximum size of a message, and of a batch of a Kafka producer, such as `4Mi`. At most `10Mi`. Without this field, the topic keeps its limit, which is `1Mi` at first.
                  nullable: true
                  pattern: ^(\d+(\.\d*)?|\.\d+)([eE]\d+|[KMGTPE]i|[kMGTPE])?$
                  x-kubernetes-int-or-string: true
                partitioner:
                  description: "Assigns keys to partitions: xxh3 (hcube), murmur2 (Java, franz-go, KafkaJS), crc32 (librdkafka) or fnv1a (sarama). A change moves many keys. Without this field, the topic keeps its partitioner, which is xxh3 at first."
                  enum:
                    - xxh3
                    - murmur2
                    - crc32
                    - fnv1a
                  nullable: true
                  type: string
                partitions:
                  default: 1
                  description: Number of partitions. Can be increased; then many keys are assigned to another partition.
                  maximum: 1024.0
                  minimum: 1.0
                  type: integer
                readReplicas:
                  default: 0
                  description: Number of additional replicas that serve reads and do not vote.
                  maximum: 16.0
                  minimum: 0.0
                  type: integer
                retention:
                  default: {}
                  description: When old messages are deleted. By default, all messages are kept.
                  properties:
                    ageSeconds:
                      description: Maximum age of a message in seconds.
                      maximum: 10000000000.0
                      minimum: 1.0
                      nullable: true
                      type: integer
                    size:
                      description: Maximum size of each partition, such as `10Gi`. The oldest messages are deleted first.
                      nullable: true
                      pattern: ^(\d+(\.\d*)?|\.\d+)([eE]\d+|[KMGTPE]i|[kMGTPE])?$
                      x-kubernetes-int-or-string: true
                  type: object
                topic:
                  description: Name of the topic. The default is the name of this resource. In another namespace than that of the Hypercube, the name begins with the namespace, such as `shop.orders`. Cannot be changed.
                  maxLength: 255
                  minLength: 1
                  nullable: true
                  pattern: ^([A-Za-z0-9_-]|\.\.?[A-Za-z0-9_-]|\.{3})[A-Za-z0-9._-]*$
                  type: string
              required:
                - hypercube
              type: object
              x-kubernetes-validations:
                - message: partitions cannot be reduced
                  rule: self.partitions >= oldSelf.partitions
                - message: hypercube cannot be changed
                  rule: self.hypercube == oldSelf.hypercube
                - message: topic cannot be changed
                  rule: has(self.topic) == has(oldSelf.topic) && (!has(self.topic) || self.topic == oldSelf.topic)
            status:
              description: The observed state of a topic.
              nullable: true
              properties:
                conditions:
                  description: "Conditions: Ready, Reconciling and Stalled."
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
                groups:
                  description: The declared consumer groups, updated every minute.
                  items:
                    description: Progress of a consumer group.
                    properties:
                      dead:
                        description: Number of messages that were given up. `hcube group dead` lists them.
                        minimum: 0.0
                        type: integer
                      inFlight:
                        description: Number of messages that consumers are processing.
                        minimum: 0.0
                        type: integer
                      lag:
                        description: Number of messages that are neither finished nor dead.
                        minimum: 0.0
                        type: integer
                      lagSeconds:
                        description: Approximate age of the oldest of these messages, in seconds.
                        minimum: 0.0
                        type: integer
                      name:
                        description: Name of the group.
                        type: string
                    required:
                      - dead
                      - inFlight
                      - lag
                      - lagSeconds
                      - name
                    type: object
                  type: array
                  x-kubernetes-list-map-keys:
                    - name
                  x-kubernetes-list-type: map
                kafkaGroups:
                  description: The first 64 consumer groups of Kafka clients that read the topic, updated every minute. They need no declaration.
                  items:
                    description: Progress of a consumer group of Kafka clients.
                    properties:
                      lag:
                        description: Number of messages after the committed offsets.
                        minimum: 0.0
                        type: integer
                      lagSeconds:
                        description: Approximate age of the oldest of these messages, in seconds.
                        minimum: 0.0
                        type: integer
                      members:
                        description: Number of consumers in the group.
                        minimum: 0.0
                        type: integer
                      name:
                        description: Name of the group. Clients of other namespaces than that of the Hypercube have theirs before it, such as `shop..billing`.
                        type: string
                    required:
                      - lag
                      - lagSeconds
                      - members
                      - name
                    type: object
                  type: array
                  x-kubernetes-list-map-keys:
                    - name
                  x-kubernetes-list-type: map
                lag:
                  description: Messages that the slowest declared consumer group has not finished, updated every minute.
                  minimum: 0.0
                  nullable: true
                  type: integer
                lastUpdateTime:
                  description: When the operator last changed messages, placement, lag or groups.
                  format: date-time
                  nullable: true
                  type: string
                messages:
                  description: Number of stored messages in all partitions, updated every minute.
                  minimum: 0.0
                  nullable: true
                  type: integer
                observedGeneration:
                  description: The generation of the spec that this status describes.
                  format: int64
                  nullable: true
                  type: integer
                placement:
                  description: Placement of the first 64 partitions.
                  items:
                    description: Placement of a partition.
                    properties:
                      inSync:
                        description: Vertex labels of the replicas that have all committed messages.
                        items:
                          type: string
                        type: array
                      leader:
                        description: Vertex label of the leader.
                        nullable: true
                        type: string
                      partition:
                        description: Number of the partition, starting at 0.
                        maximum: 65535.0
                        minimum: 0.0
                        type: integer
                      replicas:
                        description: Vertex labels of all replicas.
                        items:
                          type: string
                        type: array
                      slot:
                        description: Slot that stores the partition.
                        maximum: 65535.0
                        minimum: 0.0
                        type: integer
                    required:
                      - inSync
                      - partition
                      - replicas
                      - slot
                    type: object
                  type: array
                topic:
                  description: Name of the topic.
                  nullable: true
                  type: string
                topicId:
                  description: ID of the topic. A topic that is deleted and created again has a new ID.
                  nullable: true
                  type: string
              type: object
          required:
            - spec
          title: HypercubeTopic
          type: object
          x-kubernetes-validations:
            - message: set spec.topic, because the name of the resource is too long for a topic
              rule: has(self.spec.topic) || self.metadata.name.size() <= 255
      served: true
      storage: true
      subresources:
        status: {}
