// Command provisioner runs minikube's storage provisioner. minikube's own command elects a leader with a kind of lock that its
// version of client-go has dropped.
package main

import (
	"context"
	"log"

	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/minikube/pkg/storage"
	"sigs.k8s.io/sig-storage-lib-external-provisioner/v6/controller"
)

// The library only compares it with versions that are many years old.
const kubernetesVersion = "v1.34.0"

func main() {
	access, err := rest.InClusterConfig()
	if err != nil {
		log.Fatal(err)
	}
	directories := storage.NewHostPathProvisioner("/tmp/hostpath-provisioner")
	controller.NewProvisionController(kubernetes.NewForConfigOrDie(access), "k8s.io/minikube-hostpath", directories,
		kubernetesVersion, controller.LeaderElection(false)).Run(context.Background())
}
