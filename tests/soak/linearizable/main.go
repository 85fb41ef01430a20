// Reads calls on registers from standard input, one JSON object each, as ../registers.py notes them, and has porcupine
// look for an order of each key's calls that explains their answers. Usage: linearizable DIRECTORY, which gets a
// picture of each key that has none. Exit status 1: there is such a key, or the search did not end.
package main

import (
	"encoding/json"
	"fmt"
	"log"
	"math"
	"os"
	"path/filepath"
	"time"

	"github.com/anishathalye/porcupine"
)

const searchTime = 30 * time.Second // for each key

type call struct {
	Client       int
	Key, Method  string
	Began, Ended int64
	Condition    string // "", "absent", "exists", or "value": it has the version with which Expected was seen
	Expected     string
	Status       int    // 0: nobody can tell, so it may happen at any later time, or never
	Value        string // that was put or read; no two calls put the same
	Version      uint64 // that the answer tells; 0: none

	chain, position int // The call follows this many calls of its chain. The chain 0 has no order. See chains.go.
}

type register struct {
	value   string // "": there is none
	version uint64 // the greatest that was told
	isTold  bool   // that is the version of this value

	// These only keep the search small. An uncertain change that has no effect, or that the next call overwrites,
	// could stand almost anywhere: it has to stand behind the call END, which comes after all answers.
	isGuess bool // the last call was an uncertain change
	isOver  bool
}

// An answer says that the value has this version.
func (r register) told(version uint64) (bool, register) {
	if version == 0 {
		return true, r
	}
	fits := r.isTold && version == r.version || !r.isTold && version > r.version
	return fits, register{value: r.value, version: version, isTold: true}
}

func (r register) meets(c call) bool {
	switch c.Condition {
	case "absent":
		return r.value == ""
	case "exists":
		return r.value != ""
	case "value":
		return r.value == c.Expected
	}
	return true
}

func step(r register, c call) (bool, register) {
	changes := r.meets(c) && (c.Method == "PUT" || r.value != "")
	wasGuess := r.isGuess
	r.isGuess = false
	var fits bool
	switch {
	case c.Method == "END" || r.isOver:
		return true, register{isOver: true}
	case wasGuess && c.Method == "PUT" && c.Condition == "":
		return false, r
	case c.Status == 404:
		return r.value == "", r
	case c.Method == "GET":
		fits = r.value == c.Value
	case c.Status == 412:
		fits = !r.meets(c) && (r.value == "") == (c.Version == 0)
	case changes:
		fits, r = true, register{value: c.Value, version: r.version, isGuess: c.Status == 0}
	default:
		return false, r
	}
	isInOrder, r := r.told(c.Version)
	return fits && isInOrder, r
}

var model = porcupine.Model{
	Init: func() interface{} { return progress{} },
	Step: stepInChain,
	DescribeOperation: func(input, _ interface{}) string {
		c := input.(call)
		return fmt.Sprint(c.Method, " ", c.Value, " ", c.Condition, " ", c.Expected, ": ", c.Status, " ", c.Version)
	},
}

func operationsOf(calls []call) []porcupine.Operation {
	operations := []porcupine.Operation{{Input: call{Method: "END"}, Call: math.MaxInt64 - 1, Return: math.MaxInt64 - 1}}
	for _, c := range calls {
		if c.Status == 0 {
			c.Ended = math.MaxInt64
		}
		operations = append(operations, porcupine.Operation{ClientId: c.Client, Input: c, Call: c.Began, Return: c.Ended})
	}
	return operations
}

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: linearizable DIRECTORY <CALLS")
	}
	histories := map[string][]call{}
	for input := json.NewDecoder(os.Stdin); input.More(); {
		var c call
		if err := input.Decode(&c); err != nil {
			log.Fatal(err)
		}
		histories[c.Key] = append(histories[c.Key], c)
	}
	results := map[porcupine.CheckResult]int{}
	for key, calls := range histories {
		history := operationsOf(withChains(calls))
		result := porcupine.CheckOperationsTimeout(model, history, searchTime)
		results[result]++
		if result == porcupine.Unknown {
			fmt.Printf("key %s is undecided after %v (%d calls)\n", key, searchTime, len(calls))
		}
		if result == porcupine.Illegal {
			fmt.Printf("key %s is not linearizable\n", key)
			_, orders := porcupine.CheckOperationsVerbose(model, history, searchTime)
			if err := porcupine.VisualizePath(model, orders, filepath.Join(os.Args[1], key+".html")); err != nil {
				log.Fatal(err)
			}
		}
	}
	fmt.Printf("keys: %d linearizable, %d not, %d undecided\n", results[porcupine.Ok], results[porcupine.Illegal],
		results[porcupine.Unknown])
	if len(histories) == 0 || results[porcupine.Ok] < len(histories) {
		os.Exit(1)
	}
}
