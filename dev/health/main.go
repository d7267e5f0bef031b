// Command health prints the health that Flux and Argo CD compute for Kubernetes objects.
//
// Usage: health ARGOCD_CM_FILE [FLUX_PATCH_FILE] < objects.json
//
// For each JSON object on standard input it prints one line: the result of kstatus, which Flux
// uses, and the result of the Lua check in the argocd-cm patch. The expressions in
// FLUX_PATCH_FILE replace kstatus for the kinds that they name, as they do in Flux.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"os"

	"github.com/fluxcd/cli-utils/pkg/kstatus/status"
	"github.com/fluxcd/pkg/apis/kustomize"
	"github.com/fluxcd/pkg/runtime/cel"
	lua "github.com/yuin/gopher-lua"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"sigs.k8s.io/yaml"
)

func main() {
	if len(os.Args) < 2 {
		log.Fatal("usage: health ARGOCD_CM_FILE [FLUX_PATCH_FILE] < objects.json")
	}
	if err := run(os.Args[1:]); err != nil {
		log.Fatal(err)
	}
}

func run(paths []string) error {
	// The two patches have no field in common.
	var patches struct {
		Data map[string]string
		Spec struct{ HealthCheckExprs []kustomize.CustomHealthCheck }
	}
	for _, path := range paths {
		text, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		if err := yaml.Unmarshal(text, &patches); err != nil {
			return err
		}
	}
	for input := json.NewDecoder(os.Stdin); input.More(); {
		var object unstructured.Unstructured
		if err := input.Decode(&object); err != nil {
			return err
		}
		flux, err := fluxHealth(patches.Spec.HealthCheckExprs, &object)
		if err != nil {
			return err
		}
		argo, err := argoHealth(patches.Data, &object)
		if err != nil {
			return err
		}
		fmt.Println(flux.Status, argo)
	}
	return nil
}

// fluxHealth evaluates the expressions for the object's kind, or kstatus if there are none.
func fluxHealth(checks []kustomize.CustomHealthCheck, object *unstructured.Unstructured) (*status.Result, error) {
	for _, check := range checks {
		if check.APIVersion == object.GetAPIVersion() && check.Kind == object.GetKind() {
			evaluator, err := cel.NewStatusEvaluator(&check.HealthCheckExpressions)
			if err != nil {
				return nil, err
			}
			return evaluator.Evaluate(context.Background(), object)
		}
	}
	return status.Compute(object)
}

// argoHealth runs the check for the object's kind. It returns "None" if there is no check.
func argoHealth(checks map[string]string, object *unstructured.Unstructured) (string, error) {
	kind := object.GroupVersionKind()
	script, found := checks["resource.customizations.health."+kind.Group+"_"+kind.Kind]
	if !found {
		return "None", nil
	}
	// Argo CD disables most of Lua's standard library by default.
	state := lua.NewState(lua.Options{SkipOpenLibs: true})
	defer state.Close()
	lua.OpenBase(state)
	state.SetGlobal("obj", toLua(state, object.Object))
	if err := state.DoString(script); err != nil {
		return "", err
	}
	return state.GetField(state.Get(-1), "status").String(), nil
}

func toLua(state *lua.LState, value any) lua.LValue {
	switch value := value.(type) {
	case bool:
		return lua.LBool(value)
	case int64:
		return lua.LNumber(value)
	case float64:
		return lua.LNumber(value)
	case string:
		return lua.LString(value)
	case []any:
		table := state.NewTable()
		for _, item := range value {
			table.Append(toLua(state, item))
		}
		return table
	case map[string]any:
		table := state.NewTable()
		for key, item := range value {
			table.RawSetString(key, toLua(state, item))
		}
		return table
	}
	return lua.LNil
}
