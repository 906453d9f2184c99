//go:build tools

// Package tools names a command that minikube needs as it is.
package tools

import _ "sigs.k8s.io/cri-tools/cmd/crictl"
