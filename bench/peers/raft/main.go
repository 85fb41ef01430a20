// This program is one node of a three-node cluster of dragonboat or hashicorp/raft, for bench/scripts/bench-groups.
//
//	peer-raft dragonboat|hashicorp DIR NODE_ID ADDRESS_1 ADDRESS_2 ADDRESS_3
//
// The state machine, the writers and the commands "open", "stats" and "put" are the same as in bench/groups.c.
// Neither library is asked to deduplicate commands, which Datacake always does.
package main

import (
	"bufio"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"runtime/debug"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

const (
	commandBytes = 16
	timeout      = 10 * time.Second
)

// A node hides the differences between the libraries. Groups are numbered from 0.
type node interface {
	open(group int)
	isLeader(group int) bool
	submit(group int, command []byte) error
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func measure(n node, groups, writers int, seconds float64) {
	var done, failed atomic.Int64
	var isOver atomic.Bool
	var running sync.WaitGroup
	began := time.Now()
	for range writers {
		running.Go(func() {
			command := make([]byte, commandBytes)
			for !isOver.Load() {
				if n.submit(rand.IntN(groups), command) == nil {
					done.Add(1)
				} else {
					failed.Add(1)
				}
			}
		})
	}
	time.Sleep(time.Duration(seconds * float64(time.Second)))
	isOver.Store(true)
	running.Wait()
	rate := float64(done.Load()) / time.Since(began).Seconds()
	fmt.Printf("row %s 3 - put - %d %.0f 0 %d %d -\n", os.Args[1], writers, rate, done.Load(), failed.Load())
}

func serve(n node) {
	groups := 0
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		switch words := strings.Split(lines.Text(), " "); words[0] {
		case "open":
			for count := must(strconv.Atoi(words[1])); groups < count; groups++ {
				n.open(groups)
			}
			fmt.Println("ok")
		case "stats":
			leaders := 0
			for group := range groups {
				if n.isLeader(group) {
					leaders++
				}
			}
			fmt.Printf("{\"replicas\": %d, \"leaders\": %d}\n", groups, leaders)
		case "put":
			measure(n, groups, must(strconv.Atoi(words[2])), must(strconv.ParseFloat(words[3], 64)))
		default:
			log.Fatalf("unknown command %q", words[0])
		}
	}
}

func main() {
	start := map[string]func(string, int, []string) node{"dragonboat": startDragonboat, "hashicorp": startHashicorp}
	if len(os.Args) != 7 || start[os.Args[1]] == nil {
		log.Fatal("usage: peer-raft dragonboat|hashicorp DIR NODE_ID ADDRESS_1 ADDRESS_2 ADDRESS_3")
	}
	// The state machine is tiny, so the default setting would collect garbage more often than in a real program.
	debug.SetGCPercent(400)
	n := start[os.Args[1]](os.Args[2], must(strconv.Atoi(os.Args[3])), os.Args[4:])
	fmt.Println("ready")
	serve(n)
}
