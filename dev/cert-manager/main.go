// Command cert-manager runs the cert-manager controllers that a CA issuer needs. Its argument is a
// kubeconfig. The upstream binary is not available as a Go module.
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
