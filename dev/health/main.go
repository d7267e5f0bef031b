// Command health prints the health that Flux and Argo CD compute for Kubernetes objects.
//
// Usage: health ARGOCD_CM_FILE < objects.json
//
// For each JSON object on standard input it prints one line: the result of kstatus, which Flux
// uses, and the result of the Lua check in the argocd-cm patch.
package main

import (
	"encoding/json"
	"fmt"
	"log"
	"os"

	lua "github.com/yuin/gopher-lua"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"sigs.k8s.io/cli-utils/pkg/kstatus/status"
	"sigs.k8s.io/yaml"
)

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: health ARGOCD_CM_FILE < objects.json")
	}
	if err := run(os.Args[1]); err != nil {
		log.Fatal(err)
	}
}

func run(path string) error {
	text, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	var configMap struct{ Data map[string]string }
	if err := yaml.Unmarshal(text, &configMap); err != nil {
		return err
	}
	for input := json.NewDecoder(os.Stdin); input.More(); {
		var object unstructured.Unstructured
		if err := input.Decode(&object); err != nil {
			return err
		}
		flux, err := status.Compute(&object)
		if err != nil {
			return err
		}
		argo, err := argoHealth(configMap.Data, &object)
		if err != nil {
			return err
		}
		fmt.Println(flux.Status, argo)
	}
	return nil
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
