// Uses eraft through its Redis listener. Start `eraft cluster --redis-port-base 6379`, then run `go run ./redis`.
package main

import (
	"cmp"
	"context"
	"fmt"
	"log"
	"os"
	"slices"
	"time"

	"github.com/redis/go-redis/v9"
)

// A script runs atomically.
var sell = redis.NewScript(`
	if tonumber(redis.call("GET", KEYS[1])) < tonumber(ARGV[1]) then return redis.error_reply("sold out") end
	return redis.call("DECRBY", KEYS[1], ARGV[1])`)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	ctx := context.Background()
	options := must(redis.ParseURL(cmp.Or(os.Getenv("REDIS_URL"), "redis://127.0.0.1:6379")))
	options.ReadTimeout = 10 * time.Second
	options.MaxRetries = -1 // A command that is sent again could be applied twice.
	client := redis.NewClient(options)
	defer client.Close()

	for _, fruit := range []string{"apple", "pear", "plum"} {
		must(client.Set(ctx, "stock/"+fruit, 10, time.Hour).Result())
	}

	fmt.Println("apples left:", must(sell.Run(ctx, client, []string{"stock/apple"}, 3).Int()))

	keys := must(client.Keys(ctx, "stock/*").Result())
	slices.Sort(keys)
	for _, key := range keys {
		fmt.Println(key, must(client.Get(ctx, key).Result()))
	}
}
