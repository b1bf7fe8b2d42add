// Command porcupine checks histories for linearizability with the Porcupine library. It reads a JSON object that
// maps each key to its operations (see ../harness/conditional-clients.ts), and writes one that maps each key to
// "Ok", "Illegal", or "Unknown" if the search timed out.
package main

import (
	"encoding/json"
	"log"
	"math"
	"os"
	"strconv"
	"time"

	"github.com/anishathalye/porcupine"
)

// How far cluster time, which decides when a lease ends, may differ from the clock of the history.
const skewMs = 250

type operation struct {
	Kind     string
	Expected string
	Value    string
	LeaseMs  float64
	// Nil if the outcome is unknown. The operation may then take effect at any later time, or never.
	Result   *string
	CallMs   float64
	ReturnMs float64
}

// The state of one key. An empty value means that it is absent. Otherwise it expires between the two times.
type state struct {
	value                string
	earliestMs, latestMs float64
}

func lasting(value string) state {
	return state{value, math.Inf(1), math.Inf(1)}
}

// apply returns the next state and the correct result.
func (op operation) apply(current state) (state, string) {
	switch op.Kind {
	case "get":
		return current, current.value
	case "delete":
		return lasting(""), strconv.FormatBool(current.value != "")
	case "set":
		return lasting(op.Value), "true"
	case "increment":
		count, _ := strconv.Atoi(current.value)
		return lasting(strconv.Itoa(count + 1)), strconv.Itoa(count + 1)
	case "swap":
		if current.value != op.Expected {
			return current, "false"
		}
		if op.LeaseMs == 0 {
			return lasting(op.Value), "true"
		}
		return state{op.Value, op.CallMs + op.LeaseMs - skewMs, op.ReturnMs + op.LeaseMs + skewMs}, "true"
	}
	panic("unknown kind of operation: " + op.Kind)
}

var model = porcupine.NondeterministicModel{
	Init: func() []any { return []any{lasting("")} },
	Step: func(before, input, _ any) (after []any) {
		current, op := before.(state), input.(operation)
		try := func(seen state) {
			if next, result := op.apply(seen); op.Result == nil || *op.Result == result {
				after = append(after, next)
			}
		}
		if op.CallMs <= current.latestMs {
			try(current)
		}
		if op.ReturnMs > current.earliestMs {
			try(lasting(""))
		}
		return after
	},
}

func main() {
	var histories map[string][]operation
	if err := json.NewDecoder(os.Stdin).Decode(&histories); err != nil {
		log.Fatalf("cannot read the histories: %v", err)
	}
	verdicts := map[string]porcupine.CheckResult{}
	for key, operations := range histories {
		var history []porcupine.Operation
		for _, op := range operations {
			if op.Result == nil {
				op.ReturnMs = 1e12
			}
			history = append(history, porcupine.Operation{Input: op, Call: int64(op.CallMs * 1e3), Return: int64(op.ReturnMs * 1e3)})
		}
		verdicts[key] = porcupine.CheckOperationsTimeout(model.ToModel(), history, time.Minute)
	}
	if err := json.NewEncoder(os.Stdout).Encode(verdicts); err != nil {
		log.Fatal(err)
	}
}
