// Command writes puts keys into etcd at a steady rate through etcd's Go client, while members fail.
//
// For each line on standard input, it prints the statistics since the previous line as JSON. It exits when its input
// closes. bench/scenarios/failover.ts does the same for eraft.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"math/rand"
	"os"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/status"
)

// writerStats is the content of one output line.
type writerStats struct {
	Completed int            `json:"completed"`
	Errors    map[string]int `json:"errors"`
	// LongestMs is the longest time without a completed write. The gap may have started before this interval, and may
	// still be open.
	LongestMs float64 `json:"longestMs"`
}

// gapTracker tracks the longest time between completed writes, and counts errors by gRPC status code.
type gapTracker struct {
	sync.Mutex
	stats           writerStats
	lastCompletedAt time.Time
}

func newGapTracker() *gapTracker {
	return &gapTracker{stats: writerStats{Errors: map[string]int{}}, lastCompletedAt: time.Now()}
}

func (t *gapTracker) record(err error) {
	t.Lock()
	defer t.Unlock()
	if err != nil {
		t.stats.Errors[status.Code(err).String()]++
		return
	}
	t.stats.Completed++
	t.updateLongestGap()
	t.lastCompletedAt = time.Now()
}

func (t *gapTracker) updateLongestGap() {
	t.stats.LongestMs = max(t.stats.LongestMs, time.Since(t.lastCompletedAt).Seconds()*1_000)
}

func (t *gapTracker) takeStats() writerStats {
	t.Lock()
	defer t.Unlock()
	t.updateLongestGap()
	stats := t.stats
	t.stats = writerStats{Errors: map[string]int{}}
	return stats
}

func main() {
	endpoints := flag.String("endpoints", "", "comma-separated host:port addresses")
	rate := flag.Int("rate", 1_000, "puts per second")
	clients := flag.Int("clients", 8, "number of clients that share the load")
	outstanding := flag.Int("outstanding", 10_000, "maximum number of puts in flight")
	keys := flag.Int("keys", 10_000, "number of distinct keys")
	valueBytes := flag.Int("value-bytes", 256, "size of each value")
	timeout := flag.Duration("timeout", 30*time.Second, "timeout of each put")
	flag.Parse()

	connections := make([]*clientv3.Client, *clients)
	for i := range connections {
		client, err := clientv3.New(clientv3.Config{
			Endpoints:   strings.Split(*endpoints, ","),
			DialTimeout: 5 * time.Second,
		})
		if err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		connections[i] = client
	}
	value := strings.Repeat("v", *valueBytes)
	tracker := newGapTracker()
	put := func(client *clientv3.Client, key string) {
		ctx, cancel := context.WithTimeout(context.Background(), *timeout)
		defer cancel()
		_, err := client.Put(ctx, key, value)
		tracker.record(err)
	}
	go schedule(*rate, *outstanding, func(i int) {
		put(connections[i%len(connections)], fmt.Sprintf("%08d", rand.Intn(*keys)))
	})

	lines := bufio.NewScanner(os.Stdin)
	output := json.NewEncoder(os.Stdout)
	for lines.Scan() {
		if err := output.Encode(tracker.takeStats()); err != nil {
			os.Exit(1)
		}
	}
}

// schedule runs an open loop: operation i starts at start + i / rate, even if earlier operations are still in flight.
func schedule(rate, outstandingMax int, runOperation func(i int)) {
	slots := make(chan struct{}, outstandingMax)
	start := time.Now()
	issued := 0
	for range time.Tick(time.Millisecond) {
		due := int(time.Since(start).Seconds()*float64(rate)) + 1
		for ; issued < due; issued++ {
			slots <- struct{}{}
			go func(i int) {
				defer func() { <-slots }()
				runOperation(i)
			}(issued)
		}
	}
}
