//go:build ignore

// This program prints the result of Pods as JSON, for the checklist's test, whose module does not depend on Kubernetes:
//
//	go run pods_print.go FOLDER SECRET_FILE
//
// It has no folder of its own, because the release archive contains every folder of deploy.
package main

import (
	"encoding/json"
	"os"

	"github.com/relay/relay/deploy"
)

func main() {
	pods, err := deploy.Pods(os.Args[1], os.Args[2])
	if err != nil {
		panic(err)
	}
	if err := json.NewEncoder(os.Stdout).Encode(pods); err != nil {
		panic(err)
	}
}
