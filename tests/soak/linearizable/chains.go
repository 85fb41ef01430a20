// This file shortens porcupine's search without changing its verdict. The search grows exponentially with the number of
// concurrent calls, but most of their orders are impossible or equivalent. Such calls form a chain, and the model
// accepts the calls of a chain in only one order.
package main

import (
	"math"
	"sort"
)

const (
	versionChain = 1 + iota // These calls report a version, and versions never decrease.
	absenceChain            // These calls report that the key does not exist.
	guessChains             // The uncertain changes that nobody has seen have one chain per method and condition.
	chainCount   = guessChains + 6
)

type progress struct {
	register
	done [chainCount]int // The search has placed this many calls of each chain.
}

func stepInChain(state, input, _ interface{}) (bool, interface{}) {
	p, c := state.(progress), input.(call)
	if c.chain != 0 && !p.isOver {
		if c.position != p.done[c.chain] {
			return false, p
		}
		p.done[c.chain]++
	}
	fits, next := step(p.register, c)
	return fits, progress{next, p.done}
}

func isChange(c call) bool {
	return c.Method != "GET" && (c.Status == 200 || c.Status == 0)
}

// Two uncertain changes of one chain are interchangeable, so the change that began first can come first.
func chainOf(c call, isMentioned map[string]bool) int {
	condition, isSimple := map[string]int{"": 0, "absent": 1, "exists": 2}[c.Condition]
	switch {
	case c.Status == 404 || c.Status == 412 && c.Version == 0 && !(register{}).meets(c):
		return absenceChain
	case c.Version != 0:
		return versionChain
	case c.Status == 0 && isSimple && c.Method == "DELETE":
		return guessChains + condition
	case c.Status == 0 && isSimple && !isMentioned[c.Value]:
		return guessChains + 3 + condition
	}
	return 0
}

// A version begins with its change. The reads of that version change nothing, so they can follow by their start times.
func precedes(a, b call) bool {
	switch {
	case a.Version != b.Version:
		return a.Version < b.Version
	case isChange(a) != isChange(b):
		return isChange(a)
	case a.Began != b.Began:
		return a.Began < b.Began
	}
	return a.Ended > b.Ended
}

// A call that spans another call of the absence chain can take effect together with that call, so it proves nothing.
// The remaining calls begin and end in the same order.
func withoutSpanning(sorted []call) []call {
	first, earliestEnd := len(sorted), int64(math.MaxInt64)
	for i := len(sorted) - 1; i >= 0; i-- {
		if sorted[i].Ended < earliestEnd {
			first--
			earliestEnd, sorted[first] = sorted[i].Ended, sorted[i]
		}
	}
	return sorted[first:]
}

// withChains returns a history that is linearizable exactly if the calls of one key are.
func withChains(calls []call) []call {
	readVersions, isMentioned := map[string]uint64{}, map[string]bool{}
	for _, c := range calls {
		isMentioned[c.Expected] = true
		if c.Method == "GET" && c.Status == 200 {
			readVersions[c.Value], isMentioned[c.Value] = c.Version, true
		}
	}
	var chains [chainCount][]call
	for _, c := range calls {
		if c.Method == "PUT" && c.Status == 0 { // A read of the value reveals the version of an uncertain put.
			c.Version = readVersions[c.Value]
		}
		c.chain = chainOf(c, isMentioned)
		chains[c.chain] = append(chains[c.chain], c)
	}
	var result []call
	for number, chain := range chains {
		sort.Slice(chain, func(i, j int) bool { return precedes(chain[i], chain[j]) })
		if number == absenceChain {
			chain = withoutSpanning(chain)
		}
		for position, c := range chain {
			c.position = position
			result = append(result, c)
		}
	}
	return result
}
