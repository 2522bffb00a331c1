// One replica of dragonboat as it comes: pebble, synced. No sessions and no snapshots. Its argument is a Job of ../job.ts.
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
	ID                                               uint64
	Dir                                              string
	Peers                                            map[uint64]string
	InFlight, Bytes, WarmSeconds, Seconds, TimedEach int
}

type empty struct{}

func (empty) Update(sm.Entry) (sm.Result, error)                                        { return sm.Result{}, nil }
func (empty) Lookup(any) (any, error)                                                   { return nil, nil }
func (empty) SaveSnapshot(io.Writer, sm.ISnapshotFileCollection, <-chan struct{}) error { return nil }
func (empty) RecoverFromSnapshot(io.Reader, []sm.SnapshotFile, <-chan struct{}) error   { return nil }
func (empty) Close() error                                                              { return nil }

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
	must(host.StartReplica(j.Peers, false, func(_, _ uint64) sm.IStateMachine { return empty{} }, replica))
	if j.ID == 1 {
		lead(host)
		measure(host, j)
	}
	select {}
}

func lead(host *dragonboat.NodeHost) {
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
	start := time.Now().Add(time.Duration(j.WarmSeconds) * time.Second)
	end := start.Add(time.Duration(j.Seconds) * time.Second)
	timed := make([][]float64, min(64, j.InFlight))
	var all sync.WaitGroup
	for i := range timed {
		all.Add(1)
		go func() {
			defer all.Done()
			timed[i] = propose(host, j, j.InFlight/len(timed), start, end)
		}()
	}
	all.Wait()
	ms := slices.Concat(timed...)
	slices.Sort(ms)
	must(json.NewEncoder(os.Stdout).Encode(map[string]any{
		"count": len(ms) * j.TimedEach, "p50Ms": ms[len(ms)/2], "p99Ms": ms[len(ms)*99/100],
		"startMs": start.UnixMilli(), "endMs": end.UnixMilli(),
	}))
}

// Keeps a window of proposals in flight. Returns the milliseconds of those that were timed.
func propose(host *dragonboat.NodeHost, j job, window int, start, end time.Time) (ms []float64) {
	session, command := host.GetNoOPSession(shard), make([]byte, j.Bytes)
	requests, since := make([]*dragonboat.RequestState, window), make([]time.Time, window)
	for sent, done := 0, 0; ; {
		if sent-done < window {
			binary.LittleEndian.PutUint64(command, rand.Uint64())
			if sent%j.TimedEach == 0 {
				since[sent%window] = time.Now()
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
			log.Fatal("a proposal was not completed")
		}
		requests[done%window].Release()
		if done%j.TimedEach == 0 {
			if now := time.Now(); now.After(end) {
				return ms
			} else if now.After(start) {
				ms = append(ms, now.Sub(since[done%window]).Seconds()*1000)
			}
		}
		done++
	}
}
