// Runs one task of three with asynq, and prints the queue's statistics as JSON. The argument is the server's address.
package main

import (
	"context"
	"encoding/json"
	"os"
	"time"

	"github.com/hibiken/asynq"
)

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func main() {
	redis := asynq.RedisClientOpt{Addr: os.Args[1]}
	client, task := asynq.NewClient(redis), asynq.NewTask("mail", []byte("hello"))
	must(client.Enqueue(task, asynq.Retention(time.Hour)))

	started := make(chan struct{})
	server := asynq.NewServer(redis, asynq.Config{Concurrency: 1})
	check(server.Start(asynq.HandlerFunc(func(context.Context, *asynq.Task) error {
		close(started)
		return nil
	})))
	<-started
	server.Shutdown()

	must(client.Enqueue(task))
	must(client.Enqueue(task, asynq.ProcessIn(time.Hour)))
	check(json.NewEncoder(os.Stdout).Encode(must(asynq.NewInspector(redis).GetQueueInfo("default"))))
}
