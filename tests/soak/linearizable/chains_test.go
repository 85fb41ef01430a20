package main

import (
	"fmt"
	"math/rand"
	"testing"

	"github.com/anishathalye/porcupine"
)

// correctHistory runs random calls on a register. Call i takes effect at the time i, and overlaps its neighbors.
func correctHistory(random *rand.Rand, count int, overlap int64) []call {
	var calls []call
	var r register
	seen := "unused"
	for i := int64(1); len(calls) < count; i++ {
		c := call{Method: []string{"GET", "GET", "GET", "PUT", "PUT", "PUT", "PUT", "DELETE"}[random.Intn(8)],
			Began: i - random.Int63n(overlap), Ended: i + random.Int63n(overlap), Status: 200}
		if c.Method != "GET" {
			c.Condition = []string{"", "absent", "exists", "value"}[random.Intn(4)]
		}
		if c.Condition == "value" {
			c.Expected = seen
		}
		if c.Method == "PUT" {
			c.Value = fmt.Sprint(i)
		}
		switch {
		case !r.meets(c):
			c.Status = 412
		case c.Method != "PUT" && r.value == "":
			c.Status = 404
		case c.Method == "GET":
			c.Value = r.value
		case c.Method == "PUT":
			r = register{value: c.Value, version: uint64(i)}
		default:
			r = register{}
		}
		c.Version = r.version
		if c.Method != "GET" && random.Intn(6) == 0 {
			c.Status, c.Version = 0, 0
		}
		if c.Status == 200 && c.Value != "" {
			seen = c.Value
		}
		calls = append(calls, c)
	}
	return calls
}

func falsify(random *rand.Rand, calls []call) {
	c, other := &calls[random.Intn(len(calls))], calls[random.Intn(len(calls))]
	switch {
	case c.Method == "GET" && other.Method == "PUT":
		c.Status, c.Value, c.Version = 200, other.Value, uint64(1+random.Intn(len(calls)))
	case c.Method == "GET":
		c.Status, c.Value, c.Version = 404, "", 0
	default:
		c.Began, c.Ended = other.Began, other.Ended
	}
}

func TestChainsKeepTheVerdict(t *testing.T) {
	random, verdicts := rand.New(rand.NewSource(1)), map[bool]int{}
	for round := 0; round < 10000; round++ {
		calls := correctHistory(random, 12, 1+random.Int63n(6))
		falsify(random, calls)
		verdict := porcupine.CheckOperations(model, operationsOf(calls))
		if porcupine.CheckOperations(model, operationsOf(withChains(calls))) != verdict {
			t.Fatalf("the verdict must be %v for %+v", verdict, calls)
		}
		verdicts[verdict]++
	}
	if verdicts[true] < 1000 || verdicts[false] < 1000 {
		t.Fatalf("the histories are one-sided: %v", verdicts)
	}
}

func TestManyConcurrentCallsAreDecided(t *testing.T) {
	random := rand.New(rand.NewSource(1))
	for round := 0; round < 20; round++ {
		history := operationsOf(withChains(correctHistory(random, 250, 32)))
		if result := porcupine.CheckOperationsTimeout(model, history, searchTime); result != porcupine.Ok {
			t.Fatalf("history %d is %v", round, result)
		}
	}
}
