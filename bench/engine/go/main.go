// One dragonboat node with default storage settings (pebble, with fsync), and without sessions or snapshots.
// Its argument is a Job (see ../job.ts) as JSON.
package main

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"io"
	"log"
	"math/rand/v2"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/config"
	sm "github.com/lni/dragonboat/v4/statemachine"
)

const shard = 1

type job struct {
	ID                                                   uint64
	Dir                                                  string
	Peers                                                map[uint64]string
	InFlight, Bytes, WarmupSeconds, Seconds, SampleEvery int
}

type noopMachine struct{}

func (noopMachine) Update(sm.Entry) (sm.Result, error) { return sm.Result{}, nil }
func (noopMachine) Lookup(any) (any, error)            { return nil, nil }
func (noopMachine) SaveSnapshot(io.Writer, sm.ISnapshotFileCollection, <-chan struct{}) error {
	return nil
}
func (noopMachine) RecoverFromSnapshot(io.Reader, []sm.SnapshotFile, <-chan struct{}) error {
	return nil
}
func (noopMachine) Close() error { return nil }

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	var j job
	must(json.Unmarshal([]byte(os.Args[1]), &j))
	host, err := dragonboat.NewNodeHost(config.NodeHostConfig{NodeHostDir: j.Dir, RTTMillisecond: 100, RaftAddress: j.Peers[j.ID]})
	must(err)
	replica := config.Config{ReplicaID: j.ID, ShardID: shard, ElectionRTT: 10, HeartbeatRTT: 1, CheckQuorum: true}
	must(host.StartReplica(j.Peers, false, func(_, _ uint64) sm.IStateMachine { return noopMachine{} }, replica))
	if j.ID == 1 {
		becomeLeader(host)
		measure(host, j)
	}
	select {}
}

// becomeLeader transfers leadership to node 1, and waits until a proposal succeeds.
func becomeLeader(host *dragonboat.NodeHost) {
	for ; ; time.Sleep(100 * time.Millisecond) {
		if id, _, _, _ := host.GetLeaderID(shard); id != 1 {
			_ = host.RequestLeaderTransfer(shard, 1)
			continue
		}
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		_, err := host.SyncPropose(ctx, host.GetNoOPSession(shard), []byte{0})
		cancel()
		if err == nil {
			return
		}
	}
}

func measure(host *dragonboat.NodeHost, j job) {
	start := time.Now().Add(time.Duration(j.WarmupSeconds) * time.Second)
	end := start.Add(time.Duration(j.Seconds) * time.Second)
	samples := make([][]float64, min(64, j.InFlight))
	var wg sync.WaitGroup
	for i := range samples {
		wg.Add(1)
		go func() {
			defer wg.Done()
			samples[i] = propose(host, j, j.InFlight/len(samples), start, end)
		}()
	}
	wg.Wait()
	ms := slices.Concat(samples...)
	slices.Sort(ms)
	must(json.NewEncoder(os.Stdout).Encode(map[string]any{
		"count": len(ms) * j.SampleEvery, "p50Ms": ms[len(ms)/2], "p99Ms": ms[len(ms)*99/100],
		"startMs": start.UnixMilli(), "endMs": end.UnixMilli(),
	}))
}

// propose keeps `window` proposals in flight until `end`. It returns the sampled latencies in milliseconds.
func propose(host *dragonboat.NodeHost, j job, window int, start, end time.Time) (ms []float64) {
	session, command := host.GetNoOPSession(shard), make([]byte, j.Bytes)
	requests, sentAt := make([]*dragonboat.RequestState, window), make([]time.Time, window)
	for sent, done := 0, 0; ; {
		if sent-done < window {
			binary.LittleEndian.PutUint64(command, rand.Uint64())
			if sent%j.SampleEvery == 0 {
				sentAt[sent%window] = time.Now()
			}
			request, err := host.Propose(session, command, time.Minute)
			if !errors.Is(err, dragonboat.ErrSystemBusy) {
				must(err)
				requests[sent%window] = request
				sent++
				continue
			}
			if sent == done {
				time.Sleep(200 * time.Microsecond)
				continue
			}
		}
		if result := <-requests[done%window].ResultC(); !result.Completed() {
			log.Fatal("a proposal failed")
		}
		requests[done%window].Release()
		if done%j.SampleEvery == 0 {
			if now := time.Now(); now.After(end) {
				return ms
			} else if now.After(start) {
				ms = append(ms, now.Sub(sentAt[done%window]).Seconds()*1000)
			}
		}
		done++
	}
}
