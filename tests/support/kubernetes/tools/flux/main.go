// Applies the manifests on the standard input with Flux's own library, in the steps of its kustomize-controller, and
// waits until the objects are healthy. Prints one line for each object, which ends in created, configured or unchanged.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/fluxcd/cli-utils/pkg/kstatus/polling"
	"github.com/fluxcd/pkg/ssa"
	"github.com/fluxcd/pkg/ssa/normalize"
	"github.com/fluxcd/pkg/ssa/utils"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/client/config"
)

func main() {
	objects, err := utils.ReadObjects(os.Stdin)
	check(err)
	check(normalize.UnstructuredList(objects))
	kube, err := client.New(config.GetConfigOrDie(), client.Options{})
	check(err)

	poller := polling.NewStatusPoller(kube, kube.RESTMapper(), polling.Options{})
	owner := ssa.Owner{Field: "kustomize-controller", Group: "kustomize.toolkit.fluxcd.io"}
	manager := ssa.NewResourceManager(kube, poller, owner)
	manager.SetOwnerLabels(objects, "dkron", "flux-system")
	changes, err := manager.ApplyAllStaged(context.Background(), objects, ssa.DefaultApplyOptions())
	check(err)
	check(manager.WaitForSet(changes.ToObjMetadataSet(), ssa.WaitOptions{Interval: time.Second, Timeout: 40 * time.Second}))
	fmt.Println(changes.String())
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
