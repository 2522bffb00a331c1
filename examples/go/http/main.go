// Uses eraft over HTTP, with only the standard library. Start `eraft cluster`, then run `go run ./http`.
package main

import (
	"cmp"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"log"
	"net/http"
	"net/url"
	"os"
	"strings"
	"time"
)

var endpoints = cmp.Or(os.Getenv("ERAFT_ENDPOINTS"), "127.0.0.1:2460,127.0.0.1:2461,127.0.0.1:2462")
var client = http.Client{Timeout: 10 * time.Second}

// reply has the fields of all responses that this program reads.
type reply struct {
	ID, Cursor, Message string
	Token               int64
	Retryable           bool
	Results             []struct{ Value int64 }
	Entries             []struct{ Key, Value string }
}

// call sends the request to each node in turn, until one can serve it. A write with an idempotency key is applied only
// once, however often it is sent.
func call(method, path, body, idempotencyKey string) reply {
	for _, endpoint := range strings.Split(endpoints, ",") {
		request, err := http.NewRequest(method, "http://"+endpoint+"/v1/"+path, strings.NewReader(body))
		if err != nil {
			log.Fatal(err)
		}
		if idempotencyKey != "" {
			request.Header.Set("Idempotency-Key", idempotencyKey)
		}
		var result reply
		response, err := client.Do(request)
		if err == nil {
			err = json.NewDecoder(response.Body).Decode(&result)
			response.Body.Close()
		}
		switch {
		case err != nil:
			log.Print(err)
		case response.StatusCode == http.StatusOK:
			return result
		case !result.Retryable:
			log.Fatal(result.Message)
		}
	}
	panic("no node could serve the request")
}

func main() {
	for _, fruit := range []string{"apple", "pear", "plum"} {
		call("PUT", "kv/stock/"+fruit+"?ttlMs=3600000", "10", rand.Text())
	}

	// Sell three apples under a lock. The condition fails if this process has lost the lock.
	lock := call("POST", "lock/acquire?key=till", "", "")
	sale := `{"when": [{"key": "till", "revision": %d}], "ops": [{"increment": "stock/apple", "by": -3}]}`
	fmt.Println("apples left:", call("POST", "transact", fmt.Sprintf(sale, lock.Token), rand.Text()).Results[0].Value)
	call("POST", "lock/release?key=till&id="+lock.ID, "", "")

	query := url.Values{"prefix": {"stock/"}, "limit": {"2"}}
	for {
		page := call("GET", "scan/page?"+query.Encode(), "", "")
		for _, entry := range page.Entries {
			fmt.Println(entry.Key, entry.Value)
		}
		if page.Cursor == "" {
			break
		}
		query.Set("cursor", page.Cursor)
	}
}
