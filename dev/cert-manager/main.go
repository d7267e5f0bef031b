// Command cert-manager runs those of cert-manager's own controllers that sign with a CA issuer, for the
// cluster of the kubeconfig that is its argument. The makers' program is in no Go module that can be fetched.
package main

import (
	"context"
	"log"
	"os"

	"github.com/cert-manager/cert-manager/pkg/controller"
	"github.com/cert-manager/cert-manager/pkg/controller/certificaterequests/approver"
	"github.com/cert-manager/cert-manager/pkg/controller/certificaterequests/ca"
	"github.com/cert-manager/cert-manager/pkg/controller/issuers"
	_ "github.com/cert-manager/cert-manager/pkg/issuer/ca"
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	ctx := context.Background()
	factory := must(controller.NewContextFactory(ctx, controller.ContextOptions{Kubeconfig: os.Args[1]}))
	shared := must(factory.Build())
	for _, name := range []string{issuers.ControllerName, approver.ControllerName, ca.CRControllerName} {
		loop := must(controller.Known()[name](factory))
		go func() { log.Fatal(loop.Run(1, ctx)) }()
	}
	shared.SharedInformerFactory.Start(ctx.Done())
	shared.KubeSharedInformerFactory.Start(ctx.Done())
	select {}
}
