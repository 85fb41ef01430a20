package main

import (
	"errors"
	"io"
	"log"
	"math"
	"os"

	"github.com/hashicorp/raft"
	wal "github.com/hashicorp/raft-wal"
)

type hashicorpCounter struct{ count uint64 }

func (c *hashicorpCounter) Apply(*raft.Log) any {
	c.count++
	return c.count
}

func (c *hashicorpCounter) Snapshot() (raft.FSMSnapshot, error) { return nil, errors.ErrUnsupported }

func (c *hashicorpCounter) Restore(io.ReadCloser) error { return errors.ErrUnsupported }

type hashicorpNode struct{ raft *raft.Raft }

// The log is in raft-wal, which syncs once per batch, whereas BoltDB syncs twice. Batches are as large as the library
// allows, recent entries are cached, and snapshots are disabled.
func startHashicorp(dir string, id int, addresses []string) node {
	options := raft.DefaultConfig()
	options.LocalID = raft.ServerID(addresses[id-1])
	options.LogLevel = "ERROR"
	options.MaxAppendEntries = 1024
	options.BatchApplyCh = true
	options.SnapshotThreshold = math.MaxUint64
	var members raft.Configuration
	for _, address := range addresses {
		server := raft.Server{ID: raft.ServerID(address), Address: raft.ServerAddress(address)}
		members.Servers = append(members.Servers, server)
	}
	store, snapshots := must(wal.Open(dir)), raft.NewDiscardSnapshotStore()
	transport := must(raft.NewTCPTransport(addresses[id-1], nil, 3, timeout, os.Stderr))
	check(raft.BootstrapCluster(options, store, store, snapshots, transport, members))
	cache := must(raft.NewLogCache(8192, store))
	return hashicorpNode{must(raft.NewRaft(options, &hashicorpCounter{}, cache, store, snapshots, transport))}
}

func (n hashicorpNode) open(group int) {
	if group > 0 {
		log.Fatal("hashicorp/raft runs only one group")
	}
}

func (n hashicorpNode) isLeader(int) bool { return n.raft.State() == raft.Leader }

func (n hashicorpNode) submit(_ int, command []byte) error { return n.raft.Apply(command, 0).Error() }
