// Command load is etcd's unmodified `benchmark` tool.
package main

import (
	"os"

	"go.etcd.io/etcd/v3/tools/benchmark/cmd"
)

func main() {
	if cmd.RootCmd.Execute() != nil { // Execute has already printed the error.
		os.Exit(1)
	}
}
