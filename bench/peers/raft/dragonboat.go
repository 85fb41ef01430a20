package main

import (
	"encoding/binary"
	"errors"
	"io"

	"github.com/lni/dragonboat/v3"
	"github.com/lni/dragonboat/v3/client"
	"github.com/lni/dragonboat/v3/config"
	"github.com/lni/dragonboat/v3/logger"
	sm "github.com/lni/dragonboat/v3/statemachine"
)

type dragonboatCounter struct{ count uint64 }

func (c *dragonboatCounter) Update([]byte) (sm.Result, error) {
	c.count++
	return sm.Result{Value: c.count}, nil
}

func (c *dragonboatCounter) Lookup(any) (any, error) { return c.count, nil }

func (c *dragonboatCounter) SaveSnapshot(w io.Writer, _ sm.ISnapshotFileCollection, _ <-chan struct{}) error {
	return binary.Write(w, binary.LittleEndian, c.count)
}

func (c *dragonboatCounter) RecoverFromSnapshot(r io.Reader, _ []sm.SnapshotFile, _ <-chan struct{}) error {
	return binary.Read(r, binary.LittleEndian, &c.count)
}

func (c *dragonboatCounter) Close() error { return nil }

type dragonboatNode struct {
	host     *dragonboat.NodeHost
	id       uint64
	members  map[uint64]string
	sessions []*client.Session
}

func startDragonboat(dir string, id int, addresses []string) node {
	for _, name := range []string{"raft", "rsm", "transport", "dragonboat", "logdb", "config"} {
		logger.GetLogger(name).SetLevel(logger.ERROR)
	}
	// With one shard, all groups share each fsync. On two cores, the default of 16 shards slows down many groups.
	expert := config.GetDefaultExpertConfig()
	expert.LogDB.Shards, expert.Engine.ExecShards, expert.Engine.ApplyShards = 1, 1, 1
	host := must(dragonboat.NewNodeHost(config.NodeHostConfig{
		NodeHostDir: dir, RTTMillisecond: 200, RaftAddress: addresses[id-1], Expert: expert}))
	members := map[uint64]string{1: addresses[0], 2: addresses[1], 3: addresses[2]}
	return &dragonboatNode{host: host, id: uint64(id), members: members}
}

// Each group sends its own heartbeats. An interval of one second keeps their cost low. Snapshots are disabled.
func (n *dragonboatNode) open(group int) {
	options := config.Config{
		NodeID: n.id, ClusterID: uint64(group + 1), HeartbeatRTT: 5, ElectionRTT: 20, CheckQuorum: true}
	create := func(uint64, uint64) sm.IStateMachine { return &dragonboatCounter{} }
	check(n.host.StartCluster(n.members, false, create, options))
	n.sessions = append(n.sessions, n.host.GetNoOPSession(options.ClusterID))
}

func (n *dragonboatNode) isLeader(group int) bool {
	leader, isKnown, err := n.host.GetLeaderID(uint64(group + 1))
	return err == nil && isKnown && leader == n.id
}

// Propose avoids the context and the timer that SyncPropose requires for each command.
func (n *dragonboatNode) submit(group int, command []byte) error {
	request, err := n.host.Propose(n.sessions[group], command, timeout)
	if err != nil {
		return err
	}
	defer request.Release()
	if result := <-request.AppliedC(); !result.Completed() {
		return errors.New("the command was not applied")
	}
	return nil
}
