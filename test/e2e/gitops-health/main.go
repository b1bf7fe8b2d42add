// Assesses Kubernetes objects as Flux and Argo CD do, with the libraries that they use. It reads a JSON array of
// {"object": …, "script": LUA} and prints one of {"flux": Health, "argo": Health}.
package main

import (
	"encoding/json"
	"log"
	"os"

	"github.com/fluxcd/cli-utils/pkg/kstatus/status"
	lua "github.com/yuin/gopher-lua"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
)

type Health struct {
	Status  string `json:"status"`
	Message string `json:"message"`
}

func main() {
	var inputs []struct {
		Object *unstructured.Unstructured
		Script string
	}
	check(json.NewDecoder(os.Stdin).Decode(&inputs))
	var results []map[string]Health
	for _, input := range inputs {
		flux, err := status.Compute(input.Object)
		check(err)
		results = append(results, map[string]Health{
			"flux": {flux.Status.String(), flux.Message},
			"argo": runScript(input.Script, input.Object.Object),
		})
	}
	check(json.NewEncoder(os.Stdout).Encode(results))
}

// By default, Argo CD gives a script none of Lua's string functions.
func runScript(script string, object map[string]any) Health {
	state := lua.NewState(lua.Options{SkipOpenLibs: true})
	defer state.Close()
	lua.OpenBase(state)
	state.SetGlobal("obj", toLua(state, object))
	check(state.DoString(script))
	result := state.CheckTable(-1)
	return Health{lua.LVAsString(result.RawGetString("status")), lua.LVAsString(result.RawGetString("message"))}
}

func toLua(state *lua.LState, value any) lua.LValue {
	switch value := value.(type) {
	case string:
		return lua.LString(value)
	case bool:
		return lua.LBool(value)
	case int64:
		return lua.LNumber(value)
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

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
