# Generated from operator/crd by `cargo run -p hcube-crd --example crds`. Do not edit.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: hypercubegrants.hcube.dev
spec:
  group: hcube.dev
  names:
    categories:
      - hcube
    kind: HypercubeGrant
    plural: hypercubegrants
    shortNames:
      - hcgrant
    singular: hypercubegrant
  scope: Namespaced
  versions:
    - additionalPrinterColumns:
        - description: Whether the peers apply the grant
          jsonPath: .status.conditions[?(@.type=="Ready")].status
          name: Ready
          type: string
        - description: Name of the Hypercube
          jsonPath: .spec.hypercube.name
          name: Hypercube
          type: string
        - description: What is allowed
          jsonPath: .spec.verbs
          name: Verbs
          type: string
        - description: Topics of the grant
          jsonPath: .spec.topics
          name: Topics
          type: string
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
          description: Allows others to use topics of this namespace. In the namespace of the Hypercube, a grant applies to all topics.
          properties:
            spec:
              description: Who may do what with which topics.
              properties:
                hypercube:
                  description: The Hypercube of the topics. Cannot be changed.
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
                to:
                  description: Who gets the rights.
                  items:
                    description: "An identity that gets rights: a ServiceAccount, or an identity of another issuer."
                    properties:
                      issuer:
                        description: URL of an issuer in `spec.access.issuers` of the Hypercube.
                        maxLength: 512
                        minLength: 1
                        nullable: true
                        pattern: ^https://[^#]+$
                        type: string
                      serviceAccount:
                        description: A ServiceAccount, or all ServiceAccounts of a namespace.
                        nullable: true
                        properties:
                          name:
                            description: Name of the ServiceAccount. Without it, the grant is for all ServiceAccounts of the namespace.
                            maxLength: 253
                            minLength: 1
                            nullable: true
                            pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                            type: string
                          namespace:
                            description: Namespace of the ServiceAccount.
                            maxLength: 63
                            minLength: 1
                            pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                            type: string
                        required:
                          - namespace
                        type: object
                      subject:
                        description: Subject of the issuer's tokens. A subject that ends with `*` is a prefix, such as `repo:acme/shop:*`.
                        maxLength: 512
                        minLength: 1
                        nullable: true
                        type: string
                    type: object
                    x-kubernetes-validations:
                      - message: to needs either serviceAccount, or issuer and subject
                        rule: has(self.serviceAccount) != has(self.issuer) && has(self.issuer) == has(self.subject)
                  maxItems: 64
                  minItems: 1
                  type: array
                topics:
                  description: Names of topics. A name that ends with `*` is a prefix, such as `shop.eu-*`.
                  items:
                    maxLength: 255
                    minLength: 1
                    pattern: ^[A-Za-z0-9._-]*\*?$
                    type: string
                  maxItems: 64
                  minItems: 1
                  type: array
                  x-kubernetes-list-type: set
                verbs:
                  description: "What is allowed: publish, subscribe, create, delete and observe. Each of them includes reading the description of a topic."
                  items:
                    description: What a grant or a static token allows.
                    enum:
                      - publish
                      - subscribe
                      - create
                      - delete
                      - observe
                    type: string
                  maxItems: 5
                  minItems: 1
                  type: array
                  x-kubernetes-list-type: set
              required:
                - hypercube
                - to
                - topics
                - verbs
              type: object
            status:
              description: The observed state of a grant.
              nullable: true
              properties:
                conditions:
                  description: The condition Ready.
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
                observedGeneration:
                  description: The generation of the spec that this status describes.
                  format: int64
                  nullable: true
                  type: integer
              type: object
          required:
            - spec
          title: HypercubeGrant
          type: object
          x-kubernetes-validations:
            - message: hypercube cannot be changed
              rule: self.spec.hypercube == oldSelf.spec.hypercube
      served: true
      storage: true
      subresources:
        status: {}
